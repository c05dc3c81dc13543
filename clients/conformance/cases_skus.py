"""The SKUs of a line: a grab sends them, and no other request does."""

import json

from adapters import Json, unique
from cases_checkout import PRICE, line, order_of, reserve
from fixture import Fixture, expect
from mock_node import Request

GRABS = ("reserve", "grab", "grab_or_wait")


def units(promotion_id: str, *sku_ids: str) -> Json:
    return {"promotion_id": promotion_id, "quantity": 1, "sku_ids": list(sku_ids)}


async def test_a_grab_is_refused_unless_its_promotion_has_each_sku(t: Fixture) -> None:
    c = await t.client()
    sale = await t.promotion(c, sku_ids=["cable", "plug"])
    for op in GRABS:
        refusal = await c.grab(unique("o"), op=op, items=[units(sale, "cable", "watch")])
        expect(refusal, granted=False, status=409, code="sku_mismatch", promotion_id=sale, sku_id="watch")
        expect(await c.grab(unique("o"), op=op, items=[units(sale, "cable", "plug")]), granted=True)


async def test_an_empty_list_never_skips_the_check(t: Fixture) -> None:
    c = await t.client()
    sale = await t.promotion(c, sku_ids=["cable"])
    for op in GRABS:
        await c.grab(unique("o"), op=op, items=[units(sale)]).is_rejected("invalid_request")
    expect(await c("get_promotion", sale), granted=0)


async def test_a_removed_sku_is_refused_at_the_next_checkout_but_its_payment_is_sold(t: Fixture) -> None:
    c, order = await t.client(), unique("o")
    sale = await t.promotion(c, price=PRICE, sku_ids=["cable", "watch"])
    watch = line(sale, 1) | {"sku_ids": ["watch"]}
    expect(await reserve(c, order, watch), granted=True)

    await c("merge_promotion", sale, sku_ids=["cable"])
    expect(await reserve(c, order, watch), code="sku_mismatch", sku_id="watch", order={"state": "held"})
    expect(await c("settle", order, items=[watch]), sold=[line(sale, 1)], unsold=[])


async def test_a_grab_sends_exactly_the_skus_that_are_set(t: Fixture) -> None:
    mock = await t.mock()
    mock.handler = Request.succeed
    c = await t.client(mock)
    # Go has a second encoder for strings that need escapes.
    for sku in ("plug", '手表 "L"'):
        items = [units("A", "cable", sku), {"promotion_id": "B", "quantity": 1}, units("A", "watch")]
        for op in GRABS:
            await c.grab("o", op=op, items=items)
            assert mock.requests[-1].batch[0]["grab"]["items"] == items, mock.requests[-1].batch


async def test_a_payment_sends_no_skus(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    cart = [line("A", 1) | {"sku_ids": [sku]} for sku in ("cable", "watch")]
    confirmed = order_of("confirmed", A={"quantity": 2})

    call = c("settle", "o", items=cart)
    request = await mock.next()
    assert request.batch == [{"settle": {"order_id": "o", "items": [line("A", 2)]}}], request.batch
    request.results({"status": 200, "sold": [line("A", 2)], "unsold": [], "order": confirmed})
    expect(await call, sold=[line("A", 2)], unsold=[])

    call = c("confirm", "o", items=cart)
    request = await mock.next()
    assert request.batch == [{"confirm": {"order_id": "o", "items": [line("A", 1)] * 2}}], request.batch
    request.results(confirmed)
    expect(await call, ok=True)


async def test_a_change_of_an_order_sends_no_skus_and_takes_none_unchecked(t: Fixture) -> None:
    mock = await t.mock()
    mock.handler = lambda request: request.respond(200, order_of("held", A={"quantity": 1}))
    c = await t.client(mock)

    await c("change_order", "o", take=[units("B", "watch")]).is_rejected("invalid_request")
    assert not mock.requests

    expect(await c("change_order", "o", items=[units("A", "cable")]), ok=True)
    assert json.loads(mock.requests[0].body) == {"items": [{"promotion_id": "A", "quantity": 1}]}
