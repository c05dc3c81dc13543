"""Waiting lists, draws, pools, keys and exchanges, against real nodes."""

import asyncio
import hashlib
from datetime import UTC, datetime

from adapters import Json, unique
from cases_api import PRICE, units
from cluster import until
from fixture import Fixture, expect


async def test_a_waiting_order_is_not_a_grant_until_it_is_served(t: Fixture) -> None:
    c, holder, first, second = await t.client(), unique("o"), unique("o"), unique("o")
    p = await t.promotion(c, 1, waiting_list={"max": 2})
    expect(await c.grab_or_wait(holder, p), granted=True, waiting=False, items=[{"remaining": 0}])
    expect(await c.grab(unique("o"), p), granted=False, code="sold_out")
    waiting = await c.grab_or_wait(first, p)
    expect(waiting, granted=False, waiting=True, order_id=first, position=1, replayed=False)
    expect(await c.grab_or_wait(second, p), waiting=True, position=2)
    expect(await c.grab_or_wait(second, p), waiting=True, position=2, replayed=True)
    expect(await c.grab_or_wait(unique("o"), p), granted=False, code="waiting_list_full")
    # A plain grab of a waiting order is neither a grant nor an abandoned grab.
    expect(await c.grab(first, p), granted=False, code="order_waiting")
    expect(await c("confirm", first), ok=False, code="order_waiting")
    expect(await c("get_order", first), state="waiting", position=1, served=False, draw_entry=False, pay_by=None)
    listed = await c("list_orders", promotion_id=p, state="waiting")
    assert {order["order_id"]: order["position"] for order in listed} == {first: 1, second: 2}, listed
    expect(await c("get_promotion", p), waiting=2, waiting_list={"max": 2})

    await c("cancel", holder, reason="user")
    expect(await c.grab_or_wait(first, p), granted=True, waiting=False, replayed=True)
    expect(await c("get_order", first), state="held", position=None, served=True)
    expect(await c("merge_promotion", p, waiting_list=None), waiting_list=None)
    feed = await c("changes", promotion_id=p, types=["order.*"], count=6)
    expected: list[Json] = [
        {"type": "order.granted", "order_id": holder},
        {"type": "order.waiting", "order_id": first, "pin": "alice", "items": [units(p, 1)]},
        {"type": "order.waiting", "order_id": second},
        {"type": "order.returned", "order_id": holder},
        {"type": "order.granted", "order_id": first, "served": True},
        {"type": "order.returned", "order_id": second, "reason": "not_served", "served": False},
    ]
    expect(feed, changes=expected)


async def test_concurrent_grabs_get_the_stock_and_distinct_positions(t: Fixture) -> None:
    c = await t.client()
    p = await t.promotion(c, 5, waiting_list={"max": 20})
    results = await asyncio.gather(*(c.grab_or_wait(unique("o"), p) for _ in range(30)))
    assert sum(result["granted"] for result in results) == 5
    assert sorted(result["position"] for result in results if result.get("waiting")) == list(range(1, 21))
    assert sum(result.get("code") == "waiting_list_full" for result in results) == 5


async def test_a_draw_is_entered_moved_and_verified(t: Fixture) -> None:
    c, orders, at = await t.client(), [unique("o"), unique("o")], "2400-06-18T00:00:00.123Z"
    p = await t.promotion(c, 1, waiting_list={"max": 10}, draw={"at": at})
    expect(await c.grab(unique("o"), p), granted=False, code="draw_pending")
    for order in orders:
        expect(await c.grab_or_wait(order, p), granted=False, waiting=True, position=None)
    pending = await c("get_promotion", p)
    expect(pending, draw={"at": at, "seed": None}, waiting=2)

    await c("merge_promotion", p, draw={"at": datetime.now(UTC).isoformat(timespec="milliseconds")})
    await until(lambda: t.cluster.get(f"/v1/promotions/{p}")["held"], "the draw has a winner")
    seed = bytes.fromhex((await c("get_promotion", p))["draw"]["seed"])
    assert hashlib.sha256(seed).hexdigest() == pending["draw"]["commitment"]
    winner, loser = sorted(orders, key=lambda order: hashlib.sha256(seed + order.encode()).digest())
    expect(await c("get_order", winner), state="held", draw_entry=True, served=True)
    expect(await c("get_order", loser), state="waiting", draw_entry=True, position=1)


async def test_an_order_is_exchanged_within_a_pool(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    hall = await t.promotion(c, 3)
    adult = await t.promotion(c, pools=[hall])
    student = await t.promotion(c, price=PRICE, limits={"per_key": {"card": 5}})
    expect(await c("merge_promotion", student, pools=[hall]), pools=[hall])
    await c.grab(order, adult, 2)
    expect(await c("get_order", order), items=[{"pools": [hall]}])
    expect(await c("get_promotion", adult), pools=[hall], remaining=98, available=1)
    expect(await c("availability", await t.promotion(c, pools=[hall])), remaining=100, available=1)
    await c("merge_promotion", adult, pools=None).is_rejected("pools_fixed")

    exchange: Json = {"items": [units(adult, 0)], "keys": {"card": "c-1"}}
    refused = await c("change_order", order, take=[units(student, 4)], **exchange)
    expect(refused, ok=False, code="sold_out", promotion_id=hall)
    changed = await c("change_order", order, take=[units(student, 3)], **exchange)
    stored = await t.cluster.read(f"/v1/orders/{order}")
    item = units(student, 3) | {"added": [{"quantity": 3, "price_cents": 449_900, "currency": "CNY"}]}
    expect(stored, items=[item])
    expect(changed, ok=True, order=stored)
    (change,) = (await c("changes", promotion_id=student, types=["order.changed"], count=1))["changes"]
    items = {found["promotion_id"]: found for found in change["items"]}
    expect(items, **{adult: {"released": 2}, student: item | {"taken": 3}})


async def test_keys_are_limited(t: Fixture) -> None:
    c = await t.client()
    p = await t.promotion(c, limits={"per_key": {"card": 1}})
    expect(await c.grab(unique("o"), p, keys={"card": "c-1", "device": "d-1"}), granted=True)
    expect(await c.grab(unique("o"), p, keys={"card": "c-1"}), granted=False, code="key_limit", key="card")
    expect(await c.grab_or_wait(unique("o"), p, keys={"card": "c-2"}), granted=True)
    expect(await c.grab(unique("o"), p).is_rejected("invalid_request"), field="keys.card", key="card")


async def test_limits_and_rates_that_were_read_can_be_sent_again(t: Fixture) -> None:
    c = await t.client()
    limits = {
        "unpaid_per_pin": 1,
        "per_key": {"card": 1, "device": 2},
        "period_ms": 2**33,
        "unpaid_counts_cancels": True,
    }
    # An absent `attempts` is not 0, which refuses every grab.
    for rate in ({"window_ms": 9, "per_pin": 1, "per_ip": 2}, {"window_ms": 9, "attempts": 0, "per_ip": 2}):
        p = await t.promotion(c, 0, limits=limits, rate=rate)
        read = await c("get_promotion", p)
        expect(read, state="sold_out", quantity=0, limits=limits, rate=rate)
        await c("merge_promotion", p, limits=read["limits"], rate=read["rate"])
        stored = await t.cluster.read(f"/v1/promotions/{p}")
        expect(stored, limits=limits)
        assert stored["rate"] == rate, stored


async def test_the_options_of_a_list_are_read_and_can_be_sent_again(t: Fixture) -> None:
    c = await t.client()
    terms: Json = {
        "waiting_list": {"max": 5, "strict": True, "payment_timeout_ms": 7_200_000},
        "limits": {"per_pin": 1, "count_waiting": False},
    }
    p = await t.promotion(c, **terms)
    expect(await c("get_promotion", p), **terms)
    read = await c("get_promotion", p)
    await c("merge_promotion", p, limits=read["limits"], waiting_list=read["waiting_list"])
    expect(await t.cluster.read(f"/v1/promotions/{p}"), **terms)


async def test_kept_units_are_read(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    p = await t.promotion(c, 2, waiting_list={"max": 5, "strict": True})
    await c.grab(unique("o"), p)
    expect(await c.grab_or_wait(order, p, quantity=2), waiting=True)
    expect(await c("get_promotion", p), remaining=1, kept={"units": 1, "order_id": order, "promotion_id": p})


async def test_a_cancel_takes_missing_units_off_sale(t: Fixture) -> None:
    c = await t.client()
    p = await t.promotion(c, 5)
    options: list[Json] = [{"restock": False}, {"missing": [p]}, {"restock": True}]
    for cancel in options:
        order = unique("o")
        await c.grab(order, p)
        expect(await c("cancel", order, reason="stock", **cancel), ok=True, order={"state": "returned"})
    expect(await c("get_promotion", p), remaining=3, added=-2)
    order = unique("o")
    await c.grab(order, p)
    await c("cancel", order, reason="stock", restock=False, missing=[]).is_rejected("invalid_request")
    expect(await c("get_promotion", p), held=1, added=-2)


async def test_an_entry_is_moved_to_the_front_and_shrunk(t: Fixture) -> None:
    c, first, second = await t.client(), unique("o"), unique("o")
    p = await t.promotion(c, 0, waiting_list={"max": 5, "strict": True})
    expect(await c.grab_or_wait(first, p), waiting=True, position=1)
    expect(await c.grab_or_wait(second, p, quantity=3), waiting=True, position=2)
    expect(await c("change_order", second, position=1), ok=True, order={"position": 1})
    expect(await c("change_order", second, items=[units(p, 2)]), order={"position": 1, "items": [units(p, 2)]})
    stored = [await t.cluster.read(f"/v1/orders/{order}") for order in (second, first)]
    assert all(order["joined_at"] for order in stored), stored
    listed = await c("list_orders", promotion_id=p, state="waiting")
    expect({"all": listed}, all=[{name: one[name] for name in ("order_id", "position", "joined_at")} for one in stored])
    expect(await c("changes", order_id=second, types=["order.changed"], count=1), changes=[{"position": 1}])


async def test_a_paid_unit_is_swapped_at_the_price_paid(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    small, large = [await t.promotion(c, price=PRICE | {"promotion_cents": cents}) for cents in (3000, 7000)]
    await c.grab(order, small)
    await c("confirm", order)
    swap: Json = {"items": [units(small, 0)], "take": [units(large, 1)]}
    changed = await c("change_order", order, keep_price=True, **swap)
    expect(changed, ok=True, order={"items": [units(large, 1) | {"added": [{"price_cents": 3000}]}]})
