"""`reserve` and `settle`: against the four nodes, and against mocks for what a node does only in a race."""

import asyncio
import time
from typing import Any

from adapters import Call, Client, Json, unique
from cases_mock import assert_next_is_not_a_cancel
from fixture import Fixture, expect
from mock_node import Request, problem

PRICE = {"original_cents": 900, "promotion_cents": 500, "currency": "CNY"}


def line(promotion_id: str, quantity: int, total_cents: int | None = None) -> Json:
    total_cents = 500 * quantity if total_cents is None else total_cents
    return {"promotion_id": promotion_id, "quantity": quantity, "total_cents": total_cents, "currency": "CNY"}


def reserve(c: Client, order_id: str, *items: Json, **others: Any) -> Call:
    return c.grab(order_id, op="reserve", items=items, **others)


async def test_an_order_holds_exactly_the_last_cart(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    sale = await t.promotion(c, 2, price=PRICE)
    expect(await reserve(c, order, line(sale, 2)), granted=True, order=None)
    for quantity in (1, 2, 0, 1):
        expect(await reserve(c, order, *[line(sale, 1)] * quantity), granted=True, order={"order_id": order})
        expect(await c("get_promotion", sale), remaining=2 - quantity)
    held = {"state": "held", "items": [{"quantity": 1}]}
    expect(await reserve(c, order, line(sale, 2, 999)), code="price_changed", total_cents=1000, order=held)
    expect(await reserve(c, order, line(sale, 2), revision=1), code="stale_revision", order=held)
    expect(await c("confirm", order, items=[line(sale, 2)]), code="not_held", order=held)
    expect(await c("confirm", order, items=[line(sale, 1)]), ok=True, order={"state": "confirmed"})


async def test_a_replayed_grab_says_that_its_order_has_changed(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    sale = await t.promotion(c)
    await c.grab(order, sale, 2)
    await c("change_order", order, items=[{"promotion_id": sale, "quantity": 1}])
    expect(await c.grab(order, sale, 2), replayed=True, changed=True, order={"items": [{"quantity": 1}]})


async def test_a_payment_sells_what_is_left_and_never_cancels_a_confirmed_order(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    tea, cup = await t.promotion(c, price=PRICE), await t.promotion(c, price=PRICE)
    cart = [line(tea, 1), line(cup, 1), line(tea, 1)]
    await c("settle", order, items=cart).is_rejected("order_not_found")
    expect(await reserve(c, order, *cart), granted=True)
    await c("call_off_promotion", cup, refund=False)
    for _ in range(2):
        expect(await c("settle", order, items=cart), sold=[line(tea, 2)], unsold=[line(cup, 1)])
    expect(await c("settle", order, items=[line(cup, 1)]), sold=[], order={"state": "confirmed"})
    await c("cancel", order, reason="user", refund=True)
    expect(await c("settle", order, items=cart), sold=[], unsold=[line(tea, 2), line(cup, 1)])


async def test_a_late_payment_takes_the_remaining_units_or_makes_the_order_final(t: Fixture) -> None:
    c, first, second = await t.client(), unique("o"), unique("o")
    sale = await t.promotion(c, 3, price=PRICE, payment_timeout_ms=1000)
    for order, quantity in ((first, 2), (second, 1)):
        expect(await reserve(c, order, line(sale, quantity)), granted=True)
    await c("changes", promotion_id=sale, types=["order.returned"], count=2)
    await c("merge_promotion", sale, payment_timeout_ms=600_000)
    expect(await c.grab(rival := unique("o"), sale, 2, pin="bob"), granted=True)
    expect(await c("settle", first, items=[line(sale, 2)]), sold=[line(sale, 1)], unsold=[line(sale, 1)])
    expect(await c("settle", second, items=[line(sale, 1)]), sold=[], unsold=[line(sale, 1)])
    # The shop has refunded this payment, so a delayed copy must not sell the unit.
    await c("cancel", rival, reason="user")
    expect(await c("settle", second, items=[line(sale, 1)]), sold=[], order={"state": "returned", "reusable": False})


async def test_a_payment_sells_the_held_units_after_a_price_cut(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    sale = await t.promotion(c, price=PRICE)
    expect(await reserve(c, order, line(sale, 2)), granted=True)
    await c("merge_promotion", sale, price=PRICE | {"promotion_cents": 200})
    for cart in (line(sale, 3, 1200), line(sale, 2)):
        expect(await reserve(c, order, cart), granted=True)
    expect(await c("settle", order, items=[line(sale, 3, 1200)]), sold=[line(sale, 2)], unsold=[line(sale, 1, 200)])


async def test_a_payment_is_checked_against_the_keys_that_paid(t: Fixture) -> None:
    c = await t.client()
    sale = await t.promotion(c, price=PRICE, limits={"per_key": {"card": 1}})
    paid = [line(sale, 1)]
    for sold, unsold in ((paid, []), ([], paid)):
        order = unique("o")
        expect(await reserve(c, order, *paid, keys={"card": order}), granted=True)
        expect(await c("settle", order, items=paid, keys={"card": "good"}), sold=sold, unsold=unsold)


async def test_a_payment_is_one_request_whose_result_comes_from_the_node(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    call = c("settle", "o", items=[line("A", 1), line("B", 1), line("A", 2)], keys={"card": "7"})
    (await mock.next()).results(problem(503, "unavailable"))
    request = await mock.next()
    assert request.batch == [
        {"settle": {"order_id": "o", "items": [line("A", 3), line("B", 1)], "keys": {"card": "7"}}}
    ]
    result = {"status": 200, "sold": [line("A", 3, 7)], "unsold": [line("B", 0, 8)], "order": order_of("confirmed")}
    request.results(result)
    expect(await call, sold=result["sold"], unsold=result["unsold"], order={"state": "confirmed"})
    del result["unsold"]
    mock.handler = lambda request: request.results(result)
    await c("settle", "o", items=[line("A", 1)]).fails("unknown")


async def test_the_first_result_of_a_payment_says_why_a_line_is_unsold(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    tea, cup = await t.promotion(c, price=PRICE), await t.promotion(c, price=PRICE)
    expect(await reserve(c, order, line(tea, 1), line(cup, 1)), granted=True)
    paid = [line(tea, 1, 499), line(cup, 1, 501)]
    first, retry = [await c("settle", order, items=paid) for _ in range(2)]
    assert first["unsold_reasons"] == {tea: "payment_too_low", cup: "payment_too_high"}, first
    assert retry["unsold"] == first["unsold"] and not retry.get("unsold_reasons"), retry


async def test_a_payment_passes_on_an_unknown_reason(t: Fixture) -> None:
    mock, paid = await t.mock(), [line("A", 1)]
    c = await t.client(mock)
    call = c("settle", "o", items=paid)
    reasons = {"A": "newer_reason"}
    result = {"status": 200, "sold": [], "unsold": paid, "unsold_reasons": reasons, "order": order_of("returned")}
    (await mock.next()).results(result)
    expect(await call, unsold=paid, unsold_reasons=reasons)


async def test_a_rejected_payment_is_never_turned_into_confirms(t: Fixture) -> None:
    mock = await t.mock()
    mock.handler = lambda request: request.results(problem(400, "invalid_request", field="settle"))
    c = await t.client(mock)

    await c("settle", "o", items=[line("A", 1)], keys={}).is_rejected("invalid_request")
    assert [request.batch for request in mock.requests] == [[{"settle": {"order_id": "o", "items": [line("A", 1)]}}]]


async def test_an_invalid_payment_is_not_sent(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)

    for invalid in ([], [line("P", 0)], [line("P", 1), {"promotion_id": "P", "quantity": 1}]):
        await c("settle", "o", items=invalid).is_rejected("invalid_request")
    assert not mock.requests


async def test_a_request_that_waits_for_an_upgrade_does_not_make_its_node_count_as_failed(t: Fixture) -> None:
    mock, other = await t.mock(), await t.mock()
    call = reserve(await t.client(mock, other), "o", line("A", 1))

    (await mock.next()).results(problem(503, "unavailable", required_protocol=20))
    (await mock.next()).succeed()
    expect(await call, granted=True)
    assert not other.requests


async def test_a_reservation_keeps_its_revision_in_retries_and_is_never_cancelled(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock, cancel_abandoned=True)
    call = reserve(c, "o", line("P", 2))
    (await mock.next()).drop()
    (await mock.next()).reject(504, "outcome_unknown", retry_after="3600")
    await call.fails("unknown")
    await assert_next_is_not_a_cancel(c, mock)
    mock.handler = Request.succeed
    await asyncio.gather(reserve(c, "o"), reserve(c, "o"))
    first, retry, _, *later = (request.batch[0].get("grab", {}) for request in mock.requests)
    expect(first, replace=True, items=[line("P", 2)])
    assert first == retry and abs(first["revision"] / 1e6 - time.time()) < 120, (first, retry)
    assert first["revision"] < later[0]["revision"] != later[1]["revision"] and later[0]["items"] == [], later


def order_of(state: str, **items: Json) -> Json:
    lines = [{"promotion_id": name, "price_cents": 500, "currency": "CNY"} | item for name, item in items.items()]
    return {"status": 200, "order_id": "o", "state": state, "items": lines}
