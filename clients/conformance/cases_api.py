"""Every method of a client, against real nodes."""

import asyncio
import ssl
from datetime import UTC, datetime, timedelta
from urllib.parse import quote

from adapters import Json, unique
from cluster import self_signed
from fixture import Fixture, expect

PRICE = {"original_cents": 2**53 - 1, "promotion_cents": 449_900, "currency": "CNY"}


def units(promotion_id: str, quantity: int) -> Json:
    return {"promotion_id": promotion_id, "quantity": quantity}


async def test_an_order_is_granted_replayed_confirmed_and_refunded(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    phone, case = await t.promotion(c, price=PRICE), await t.promotion(c)
    cart = [units(phone, 1), units(case, 2)]
    grant = await c.grab(order, items=cart)
    stored = await t.cluster.read(f"/v1/orders/{order}")
    items = [cart[0] | {"remaining": 99, "price_cents": 449_900, "currency": "CNY"}, cart[1] | {"price_cents": None}]
    expect(grant, granted=True, order_id=order, pay_by=stored["pay_by"], items=items)
    expect(await c.grab(order, items=cart), granted=True, replayed=True)
    expect(await c("get_order", order), **stored)

    confirmed = await c("confirm", order)
    stored = await t.cluster.read(f"/v1/orders/{order}") | {"state": "confirmed"}
    expect(confirmed, ok=True, order=stored)
    expect(await c("confirm", order), ok=True, order=stored)
    expect(await c("cancel", order, reason="user"), ok=False, code="order_confirmed")
    expect(await c("cancel", order, reason="stock", refund=True), order={"state": "returned", "reason": "stock"})
    expect(await c("confirm", order), ok=False, code="order_returned")


async def test_an_order_is_changed_and_listed(t: Fixture) -> None:
    c, order, other = await t.client(), unique("o"), unique("o")
    promotion = await t.promotion(c)
    await c.grab(order, promotion, 3)
    await c.grab(other, promotion)
    soon = (datetime.now(UTC) + timedelta(minutes=10)).replace(microsecond=0)
    pay_by = soon.strftime("%FT%TZ")
    changed = await c("change_order", order, items=[units(promotion, 1)], restock=False, pin="bob", pay_by=pay_by)
    expect(changed, ok=True, order={"pin": "bob", "pay_by": pay_by, "items": [units(promotion, 1)]})
    expect(await c("get_promotion", promotion), added=-2)

    async def listed(**filters: str) -> list[str]:
        return [found["order_id"] for found in await c("list_orders", None, None, promotion_id=promotion, **filters)]

    assert sorted(await listed()) == sorted([order, other])
    assert await listed(pin="alice") == [other]
    assert await listed(pay_before=(soon + timedelta(minutes=1)).isoformat()) == [order]
    await c("confirm", other)
    assert await listed(state="confirmed") == [other]
    expect(await c("change_order", other, items=[units(promotion, 0)]), ok=False, code="order_confirmed")
    expect(await c("change_order", other, items=[units(promotion, 0)], refund=True), order={"state": "returned"})


async def test_refusals_are_results_with_their_fields(t: Fixture) -> None:
    c, order, early = await t.client(), unique("o"), unique("o")
    p = await t.promotion(c, 3, limits={"per_pin": 5}, channels=["app"])
    await c.grab(order, p, 2)
    expect(await c.grab(unique("o"), p, 2), granted=False, code="sold_out", status=409, promotion_id=p, remaining=1)
    expect(await c.grab(unique("o"), p, 4), granted=False, code="pin_limit", orders=[order])
    expect(await c.grab(unique("o"), p, channel="web"), granted=False, code="channel_closed")
    expect(await c.grab(order, p, 1), granted=False, code="order_mismatch", order={"order_id": order, "pin": "alice"})
    expect(await c.grab(unique("o"), "absent"), granted=False, code="promotion_not_found")
    limited = await t.promotion(c, rate={"window_ms": 86_400_000, "attempts": 0})
    expect(await c.grab(unique("o"), limited), granted=False, code="rate_limited")
    expect(await c("confirm", early), ok=False, code="order_not_found")
    await c("get_order", early).is_rejected("order_not_found")
    expect(await c("cancel", early, reason="downstream", promotion_ids=[p]), order={"pin": None, "granted_at": None})
    expect(await c.grab(early, p), granted=False, code="order_returned")


async def test_a_promotion_is_created_changed_listed_and_closed(t: Fixture) -> None:
    c, sku, order = await t.client(), unique("sku"), unique("o")
    terms: Json = {
        "kind": 2**32 - 1,
        "title": 'Phone "抢" \\ 🎉',
        "sku_ids": [sku],
        "starts_at": "2400-06-18T00:00:00.123Z",
        "ends_at": "2400-06-21T00:00:00Z",
        "limits": {"per_order": 1, "per_pin": 2, "per_ip": 3, "unpaid_per_pin": 4, "ipv6_prefix": 64},
        "rate": {"window_ms": 60_000, "attempts": 2**40},
        "payment_timeout_ms": 2_592_000_000,
        "channels": ["app", "web"],
        "price": PRICE,
    }
    p, plain = await t.promotion(c, 2**31, **terms), await t.promotion(c)
    stored = await t.cluster.read(f"/v1/promotions/{p}")
    expect(stored, quantity=2**31, **terms)
    expect(await c("get_promotion", p), **stored)
    shown = await t.cluster.read(f"/v1/availability?promotion_id={p}")
    del shown["server_time"]
    expect(await c("availability", p), **shown)
    await c("create_promotion", promotion_id=p, quantity=1).is_rejected("promotion_exists")

    cleared: Json = dict.fromkeys(("starts_at", "ends_at", "rate", "price"))
    changed = await c("merge_promotion", p, add_quantity=-8, expected_version=1, **cleared)
    expect(changed, state="active", remaining=2**31 - 8, title=terms["title"], version=2, **cleared)
    conflict = await c("merge_promotion", p, add_quantity=1, expected_version=1).is_rejected("version_conflict")
    expect(conflict, status=409, version=2)

    expect(await c("stop_promotion", p), state="stopped")
    assert {found["promotion_id"] for found in await c("list_promotions", promotion_ids=[p, plain])} == {p, plain}
    assert [found["promotion_id"] for found in await c("list_promotions", sku_id=sku, state="stopped")] == [p]
    assert await c("list_promotions", promotion_ids=[plain], state="stopped") == []
    assert await c("list_promotions", promotion_ids=[]) == []
    expect(await c("resume_promotion", p), state="active")
    await c.grab(order, p)
    await c("confirm", order)
    expect(await c("call_off_promotion", p, refund=True), state="ended", confirmed=0, returned=1)
    expect(await c("delete_promotion", p), state="deleted")


async def test_skus_are_replaced(t: Fixture) -> None:
    c = await t.client()
    p = await t.promotion(c, sku_ids=["a", "b"])
    expect(await c("merge_promotion", p, sku_ids=["b", "c"]), sku_ids=["b", "c"])


async def test_a_rate_limit_carries_its_retry_time(t: Fixture) -> None:
    c, window_ms = await t.client(), 86_400_000
    refusal = await c.grab(unique("o"), await t.promotion(c, rate={"window_ms": window_ms, "attempts": 0}))
    assert refusal["code"] == "rate_limited" and 0 < refusal["retry_after_ms"] <= window_ms, refusal


async def test_an_order_id_is_usable_after_a_refusal_until_it_is_abandoned(t: Fixture) -> None:
    c, order, early, paid = await t.client(), unique("o"), unique("o"), unique("o")
    p = await t.promotion(c, 0)
    expect(await c.grab(order, p), code="sold_out")
    await c("merge_promotion", p, add_quantity=1, expected_version=1)
    expect(await c.grab(order, p), granted=True)
    for abandoned in (order, early):
        expect(await c("abandon", abandoned, promotion_ids=[p, p]), order={"state": "returned", "reason": "downstream"})
        expect(await c.grab(abandoned, p), code="order_returned")
    expect(await c.grab(paid, p), granted=True)
    await c("confirm", paid)
    expect(await c("abandon", paid, promotion_ids=[p]), ok=False, code="order_confirmed")


async def test_payments_and_refunds_are_shown_in_the_order_the_promotion_and_the_feed(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    p = await t.promotion(c, 3, price={"promotion_cents": 500, "currency": "EUR"})
    expect(await c("availability", p), buyable=True, reason=None, draw_at=None, waiting_list_open=False)
    await c.grab(order, p, 3)
    expect(await c("availability", await t.promotion(c, 0)), buyable=False, reason="sold_out")
    confirmed_at = (await c("confirm", order))["order"]["closed_at"]
    changed = await c("change_order", order, items=[units(p, 2)], refund=True)
    money = {"currency": "EUR", "paid_cents": 1500, "refunded_cents": 500}
    refund = {"promotion_id": p, "currency": "EUR", "refunded_cents": 500}
    read = await c("get_order", order)
    expect(read, items=[{"refunded_cents": 500}], refunds=[refund])
    expect(changed, order={"refunds": [refund]})
    expect({"all": await c("list_promotions", promotion_ids=[p])}, all=[{"revenue": [money]}])
    assert confirmed_at and read["confirmed_at"] == confirmed_at, read
    expect(await c("get_promotion", p), price={"original_cents": 500}, revenue=[money], revenue_incomplete=False)
    feed = await c("changes", order_id=order, types=["order.changed"], count=1)
    expect(feed, changes=[{"amounts": [refund | {"paid_cents": 0}]}])
    expect(await c("cancel", order, reason="user", refund=True), order={"refunds": [{"refunded_cents": 1500}]})


async def test_a_merge_changes_one_field_and_keeps_the_others(t: Fixture) -> None:
    c = await t.client()
    limits: Json = {"per_pin": 1, "per_order": 3, "per_key": {"card": 1, "device": 2}}
    p = await t.promotion(c, limits=limits, rate={"window_ms": 1000, "attempts": 9}, price=PRICE)
    patch: Json = {"limits": {"per_ip": 500}, "rate": {"per_pin": 2}, "price": {"promotion_cents": 5}, "title": "New"}
    merged = await c("merge_promotion", p, **patch)
    expect(merged, title="New", limits=limits | {"per_ip": 500}, price=PRICE | {"promotion_cents": 5})
    expect(merged, rate={"window_ms": 1000, "attempts": 9, "per_pin": 2})
    removed: Json = {"per_order": None, "per_key": {"device": None}}
    await c("merge_promotion", p, limits=removed, price=None)
    stored = await t.cluster.read(f"/v1/promotions/{p}")
    expect(stored, price=None, limits={"per_pin": 1, "per_ip": 500, "per_order": None})
    assert stored["limits"]["per_key"] == {"card": 1}, stored


async def test_a_buyer_is_erased_and_the_feed_selects_one_order(t: Fixture) -> None:
    c, order, pin = await t.client(), unique("o"), unique("红/buyer")
    p = await t.promotion(c)
    await c.grab(unique("o"), p)
    await c.grab(order, p, pin=pin)
    expect(await c("erase", pin).is_rejected("open_orders"), orders=[order])
    await c("confirm", order)
    assert [await c("erase", pin), await c("erase", pin)] == [1, 0]
    expect(await c("get_order", order), state="confirmed", pin=None)
    changes = [{"type": kind, "order_id": order} for kind in ("order.granted", "order.confirmed")]
    expect(await c("changes", order_id=order, count=2), changes=changes)


async def test_ids_may_contain_any_character(t: Fixture) -> None:
    c = await t.client()
    for odd in ('gid://a/../b?c=d&e#f %2F+"}{红\\色🎉', "\\ufffd\ufffd;,"):
        promotion, order = unique(odd), unique(odd)
        await c("create_promotion", promotion_id=promotion, quantity=1)
        expect(await c.grab(order, promotion, pin=odd), order_id=order)
        expect(await t.cluster.read(f"/v1/orders/{quote(order, safe='')}"), pin=odd)
        expect(await c("get_order", order), order_id=order, pin=odd)
        expect(await c("stop_promotion", promotion), promotion_id=promotion)
        expect(await c("availability", promotion), promotion_id=promotion)
        assert len(await c("list_orders", promotion_id=promotion, pin=odd)) == 1
    for invalid in ("", ".", ".."):
        await c("delete_promotion", invalid).is_rejected("invalid_request")
        await c("get_order", invalid).is_rejected("invalid_request")


async def test_invalid_requests_do_not_fail_the_calls_around_them(t: Fixture) -> None:
    c = await t.client()
    promotion = await t.promotion(c)
    faults: list[Json] = [{"ip": "nowhere"}, {"channel": "fax"}, {"items": []}, {"pin": "x" * 1_100_000}, {"pin": "\n"}]
    calls = [(c.grab(unique("o"), promotion), c.grab(unique("o"), promotion, **fault)) for fault in faults * 2]
    for good, bad in calls:
        expect(await good, granted=True)
        await bad.is_rejected("invalid_request")
    expect(await calls[0][1].is_rejected("invalid_request"), status=400, field="ip")
    expect(await c("get_promotion", promotion), granted=len(calls))


async def test_a_rush_gets_exactly_the_stock(t: Fixture) -> None:
    c = await t.client()
    promotion = await t.promotion(c, 120)
    orders = [unique("o") for _ in range(150)]
    results = await asyncio.gather(*(c.grab(order, promotion) for order in orders))
    granted = {order for order, result in zip(orders, results, strict=True) if result["granted"]}
    assert sorted(result.get("code") or "" for result in results) == [""] * 120 + ["sold_out"] * 30
    # The list has two pages.
    assert sorted(order["order_id"] for order in await c("list_orders", promotion_id=promotion)) == sorted(granted)


async def test_the_feed_resumes_from_a_position(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    # A single node, because the end of the feed on a follower may be behind an acknowledged change.
    reader = await t.client(t.cluster.urls[await t.cluster.leader()])
    start = (await reader("changes", after={"cursor": "now"}, types=["promotion.closed"], follow=False))["position"]
    p = await t.promotion(c, price=PRICE)
    await c.grab(order, p, 2)
    await c("confirm", order)
    first = await reader("changes", after=start, promotion_id=p, count=2)
    pay_by = (await c("get_order", order))["pay_by"]
    item = units(p, 2) | {"price_cents": 449_900, "currency": "CNY"}
    granted = {"type": "order.granted", "order_id": order, "pin": "alice", "pay_by": pay_by, "items": [item]}
    expect(first, changes=[{"type": "promotion.created", "promotion_id": p}, granted])
    expect(first["position"], cursor=first["changes"][1]["cursor"], history=start["history"])

    waiting = c("changes", after=first["position"], promotion_id=p, count=2)
    await c("cancel", order, reason="user", refund=True)
    returned = {"type": "order.returned", "reason": "user", "paid": True, "items": [item | {"released": 2}]}
    expect(await waiting, changes=[{"type": "order.confirmed"}, returned])
    types = ["order.returned", "order.granted"]
    expect(await c("changes", promotion_id=p, types=types, count=2), changes=[granted, returned])

    other = start["history"][:-1] + ("1" if start["history"].endswith("0") else "0")
    stale = await c("changes", after=start | {"history": other}).is_rejected("other_history")
    expect(stale, history=start["history"])


async def test_tokens_work_over_tls_with_the_documented_certificates(t: Fixture) -> None:
    node, ca = t.secure, str(t.secure.authority)
    promotion = await t.promotion(await t.client(node.url, ca=ca, token=node.admin_token))
    c = await t.client(node.url, ca=ca, token=node.checkout_token)
    expect(await c.grab(unique("o"), promotion), granted=True)
    await c("stop_promotion", promotion).is_rejected("forbidden")
    await (await t.client(node.url, ca=ca, token="x" * 32)).grab(unique("o"), promotion).is_rejected("unauthorised")
    await (await t.client(node.url, ca=ca)).grab(unique("o"), promotion).is_rejected("unauthorised")


async def test_nothing_is_sent_to_an_untrusted_certificate_or_name(t: Fixture) -> None:
    trusted = t.secure.certificate, t.secure.certificate.with_suffix(".key")
    untrusted = await asyncio.to_thread(self_signed, t.folder, unique("untrusted"))
    for files, host in ((untrusted, "127.0.0.1"), (trusted, "localhost")):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(*files)
        mock = await t.mock(tls)
        mock.handler = lambda request: request.succeed()
        # A stop is retried on the second node only if the client knows that the first attempt was not sent.
        fallback = await t.mock()
        fallback.handler = lambda request: request.reject(409, "ended")
        c = await t.client(mock.url.replace("127.0.0.1", host), fallback, ca=str(t.secure.authority))
        await c("stop_promotion", "P").is_rejected("ended")
        assert not mock.requests


async def test_a_host_name_may_have_an_underscore(t: Fixture) -> None:
    # Opening a client sends nothing. Compose gives its containers such names.
    await t.client("http://qiang_1.test:7400", "http://qiang_2.test")


async def test_invalid_settings_are_rejected_at_once(t: Fixture) -> None:
    url = t.cluster.urls[0]
    settings: list[Json] = [
        {"nodes": []},
        {"nodes": [url.removeprefix("http://")]},
        {"nodes": [url.replace("http", "ftp")]},
        {"nodes": [url.replace("//", "//user:secret@")]},
        {"nodes": [url], "token": "secret\n"},
        {"nodes": [url], "timeout_ms": -1},
    ]
    for invalid in settings:
        outcome = await t.adapter.send("open", unique("client"), invalid).fails("argument")
        assert "secret" not in outcome["message"], outcome
