"""Reads for product pages: the list by SKU, shared reads, and the choice of the node."""

import asyncio
from functools import partial

from adapters import Client, Json, unique
from cases_mock import PROMOTION
from fixture import Fixture, expect
from mock_node import TIME, Mock, Request

READS_MAX = {"availability": 16, "get_promotion": 32}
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


async def test_availability_shows_one_channel_and_only_the_current_sales(t: Fixture) -> None:
    c, sku = await t.client(t.cluster.urls[await t.cluster.leader()]), unique("sku")
    running = await t.promotion(c, sku_ids=[sku], channels=["app"])
    coming = [await t.promotion(c, sku_ids=[sku], starts_at=f"{year}-01-01T00:00:00Z") for year in (2090, 2091)]
    closed = {"promotion_id": running, "buyable": False, "reason": "channel_closed"}
    expect(await c("availability", running, channel="web"), **closed)
    expect(await c("availability_list", promotion_ids=[running], channel="web"), promotions=[closed])
    current = [{"promotion_id": running, "buyable": True}, {"promotion_id": coming[0]}]
    expect(await c("availability_list", sku_ids=[sku], channel="app", current=True), promotions=current)


def respond_after(delay_s: float, request: Request) -> None:
    asyncio.get_running_loop().call_later(0 if request.body else delay_s, respond, request)


async def test_availability_reads_are_spread_over_the_near_nodes_and_writes_stay_on_the_leader(t: Fixture) -> None:
    mocks = await nodes(t, 4)
    # The delays are long, so that a busy machine does not change which nodes are near.
    for mock, delay_s in zip(mocks, (2, 2, 0.3, 0.3), strict=True):
        mock.handler = partial(respond_after, delay_s)
    c = await t.client(*mocks, t.dead_node())

    async def read(count: int) -> list[int]:
        before = [len(mock.requests) for mock in mocks]
        reads = [c("availability", unique("p")) for _ in range(count // 2)]
        await asyncio.gather(*reads, *(c("availability_list", sku_ids=[unique("s")]) for _ in reads))
        return [len(mock.requests) - earlier for mock, earlier in zip(mocks, before, strict=True)]

    # A pause of the machine spoils the samples of one round.
    for _ in range(2):
        await read(16)
    counts = await read(120)
    # Each near node gets 58 reads on average. The bound is six standard deviations away.
    assert sum(counts[:2]) <= 12 and min(counts[2:]) > 25, counts
    await c.grab("o")
    assert mocks[0].requests[-1].batch


async def wait_for_joined_calls(c: Client) -> None:
    """A call that joins later has reached its own deadline, so the earlier calls have long joined."""
    await c("availability_list", timeout_ms=500).fails("unavailable")


async def test_only_identical_availability_reads_with_the_same_token_share_a_request(t: Fixture) -> None:
    mock, file = await t.mock(), t.folder / unique("token")
    file.write_text("first")
    c = await t.client(mock, token_file=str(file))
    calls = [c("availability_list") for _ in range(5)] + [c("availability", name) for name in "PPPQ"]
    calls += [c("get_promotion", "P"), c("get_promotion", "P")]
    held = [await mock.next() for _ in range(5)]
    await wait_for_joined_calls(c)
    file.write_text("second")
    calls.append(c("availability", "P"))
    held.append(await mock.next())
    assert held[-1].headers["authorization"] == "Bearer second"
    for request in held:
        request.respond(200, PROMOTION) if "promotions" in request.path else respond(request)
    await asyncio.gather(*calls)
    assert mock.requests == held
    # Nothing is cached.
    mock.handler = respond
    await c("availability", "P")
    assert len(mock.requests) == len(held) + 1


async def test_a_shared_read_outlives_the_call_that_started_it(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    first = c("availability_list")
    request = await mock.next()
    second = c("availability_list")
    await wait_for_joined_calls(c)
    await c("abort", call=first.command["call"])
    await first.fails("unavailable", "cancelled")
    respond(request)
    expect(await second, stale=False)


async def test_no_call_joins_a_read_that_may_be_stuck(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock, hedge_delay_ms=1000)
    c("availability", "P")
    await mock.next()
    # Longer than the hedge delay.
    await asyncio.sleep(1.1)
    mock.handler = respond
    await c("availability", "P")
    assert len({request.headers["x-request-id"] for request in mock.requests}) == 2


async def test_each_caller_of_a_shared_read_gets_its_own_copy(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    # Each reads the list, and adds 1 to the price in its result.
    calls = [c("change_own_copy") for _ in range(3)]
    request = await mock.next()
    await wait_for_joined_calls(c)
    request.respond(200, {"promotions": [{**AVAILABILITY, "price": {"promotion_cents": 500}}], "stale": False})
    for call in calls:
        expect(await call, promotions=[{"price": {"promotion_cents": 501}}])


async def test_reads_are_bounded_and_hold_up_nothing_else(t: Fixture) -> None:
    for op, other, body in (
        ("availability", "get_promotion", AVAILABILITY),
        ("get_promotion", "availability", PROMOTION),
    ):
        mock = await t.mock()
        c = await t.client(mock)
        calls = [c(op, f"p-{number}") for number in range(READS_MAX[op] + 4)]
        held = [await mock.next() for _ in range(READS_MAX[op])]
        await c(op, "late", timeout_ms=500).fails("unavailable")
        assert mock.requests == held
        mock.handler = Request.succeed
        await c.grab("o")
        mock.handler = partial(Request.respond, status=200, body=PROMOTION | AVAILABILITY)
        await c(other, "P")
        for request in held:
            request.respond(200, body)
        await asyncio.gather(*calls)
        assert len(mock.requests) == len(calls) + 2


async def test_an_availability_list_is_stale_only_if_no_node_has_a_leader(t: Fixture) -> None:
    cut_off, healthy = await nodes(t, 2)
    cut_off.handler = partial(respond, stale=True)
    c = await t.client(cut_off, healthy, t.dead_node())
    while not cut_off.requests:
        expect(await c("availability_list"), stale=False)
    healthy.handler = cut_off.handler
    expect(await c("availability_list"), stale=True)
