"""Reads for product pages: the list by SKU, and the choice of the node."""

import asyncio
from functools import partial

from adapters import Json, unique
from fixture import Fixture, expect
from mock_node import TIME, Mock, Request

AVAILABILITY = {"promotion_id": "P", "state": "active", "remaining": 1, "price_state": "promotion", "server_time": TIME}


def respond(request: Request, stale: bool = False) -> None:
    if request.path == "/v1/batch":
        request.succeed()
    elif request.path == "/v1/availability":
        request.respond(200, AVAILABILITY)
    else:
        request.respond(200, {"promotions": [], "stale": stale, "server_time": TIME})


async def nodes(t: Fixture, count: int) -> list[Mock]:
    mocks = [await t.mock() for _ in range(count)]
    for mock in mocks:
        mock.handler = respond
    return mocks


async def test_an_availability_list_finds_promotions_by_sku_and_by_id(t: Fixture) -> None:
    c, sku = await t.client(), unique("tea & 茶+")
    price = {"original_cents": 900, "promotion_cents": 500, "currency": "CNY"}
    plain = await t.promotion(c, 1, starts_at=TIME)
    sale = await t.promotion(c, 5, sku_ids=[sku, "other"], price=price, limits={"per_pin": 2})
    wanted: Json = {"sku_ids": [sku, "none"], "promotion_ids": [plain, "none"]}
    # A follower may lack a new promotion for a moment, and a list is stale during an election.
    for _ in range(600):
        found = await c("availability_list", **wanted)
        if len(found["promotions"]) == 2 and not found["stale"]:
            break
        await asyncio.sleep(0.05)
    first = {"promotion_id": sale, "sku_ids": [sku], "price": price, "total_quantity": 5, "limit_per_pin": 2}
    expect(found, stale=False, promotions=[first | {"buyable": True}, {"promotion_id": plain, "sku_ids": []}])
    expect(await c("availability_list"), promotions=[])
    await c("availability_list", sku_ids=[sku] * 101).is_rejected("invalid_request")


async def test_availability_reads_are_spread_over_the_nodes_and_writes_stay_on_the_leader(t: Fixture) -> None:
    mocks = await nodes(t, 4)
    c = await t.client(*mocks, t.dead_node())
    for _ in range(20):
        reads = [c("availability", "P") for _ in range(10)] + [c("availability_list") for _ in range(10)]
        for read in reads:
            await read
        await c.grab("o")
    paths = [[request.path for request in mock.requests] for mock in mocks]
    assert [each.count("/v1/batch") for each in paths] == [20, 0, 0, 0]
    # Each node gets 100 reads on average. The bounds are more than six standard deviations away.
    counts = [len(each) - each.count("/v1/batch") for each in paths]
    assert all(40 < count < 160 for count in counts), counts


async def test_an_availability_list_is_stale_only_if_no_node_has_a_leader(t: Fixture) -> None:
    cut_off, healthy = await nodes(t, 2)
    cut_off.handler = partial(respond, stale=True)
    c = await t.client(cut_off, healthy, t.dead_node())
    while not cut_off.requests:
        expect(await c("availability_list"), stale=False)
    healthy.handler = cut_off.handler
    expect(await c("availability_list"), stale=True)
