"""The view of the current sales: against the four nodes, and against mocks for pages, clocks and outages."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from adapters import Client, Json, unique
from fixture import Fixture, expect
from mock_node import TIME, Mock, problem

# Longer than the longest pause between two polls.
QUIET_S = 1.6
NOT_BUYABLE = {"buyable": False, "waiting_list_open": False, "stale": True}


def sale(promotion_id: str, cents: int = 500, **fields: object) -> Json:
    state = {"state": "active", "buyable": True, "waiting_list_open": True, "stale": False, "remaining": 1}
    price = {"price_state": "promotion", "current_price_cents": cents, "currency": "CNY"}
    return {"promotion_id": promotion_id, "sku_ids": ["tea"], "server_time": TIME, **state, **price, **fields}


def page(*sales: Json, **fields: object) -> Json:
    return {"promotions": sales, "next": None, "stale": False, "server_time": TIME, **fields}


def after(seconds: float) -> str:
    """A time on the mocks' clock, which is years away from this machine's."""
    return (datetime.fromisoformat(TIME) + timedelta(seconds=seconds)).isoformat().replace("+00:00", "Z")


def serve(mock: Mock, body: Json) -> None:
    mock.handler = lambda request: request.respond(body.get("status", 200), body)


async def open_view(t: Fixture, *nodes: Mock | str, **options: object) -> Client:
    c = await t.client(*nodes, **options)
    await c("open_view", channel="web")
    return c


async def read(c: Client, sku_id: str = "tea", currency: str = "CNY") -> Json:
    state: Json = await c("read_view", sku_id, currency=currency)
    return state


async def until(c: Client, condition: Callable[[Json], object], sku_id: str = "tea") -> Json:
    """The parts of a state are read one after another, so the result is a second read."""
    deadline = time.monotonic() + 40
    while not condition(state := await read(c, sku_id)):
        assert time.monotonic() < deadline, state
        await asyncio.sleep(0.05)
    return await read(c, sku_id)


async def until_error(c: Client, cause: str) -> Json:
    return await until(c, lambda state: cause in (state.get("error") or ""))


def ids(state: Json) -> list[str]:
    return [one["promotion_id"] for one in state["sales"] or ()]


@contextlib.asynccontextmanager
async def logging_view(t: Fixture) -> AsyncIterator[tuple[Client, Callable[[], list[str]]]]:
    """A loaded view in a process of its own, and a function that returns its warnings of wrong arguments."""
    mock, path = await t.mock(), t.folder / unique("log")
    serve(mock, page(sale("a", sku_ids=["1001"], currency="USD")))
    with path.open("w") as log:
        adapter = await t.adapter.another(log)
    try:
        c = await open_view(replace(t, adapter=adapter), mock)
        assert await c("wait_for_view", wait_ms=30_000)
        yield c, lambda: [line for line in path.read_text().splitlines() if "cannot find" in line]
    finally:
        await adapter.stop()


async def test_a_view_follows_the_running_and_next_sales_of_its_channel(t: Fixture) -> None:
    c, sku = await open_view(t), unique("tea & 茶")

    async def create(cents: int, **terms: object) -> str:
        price = {"original_cents": 900, "promotion_cents": cents, "currency": "CNY"}
        return await t.promotion(c, 1, sku_ids=[sku], price=price, **terms)

    await create(100, channels=["app"])
    dear, cheap = await create(600), await create(500, starts_at="2020-01-01T00:00:00Z")
    coming = [await create(200, starts_at=f"{year}-01-01T00:00:00Z") for year in (2090, 2091)]
    state = await until(c, lambda state: ids(state) == [dear, cheap, coming[0]] and state["best"]["buyable"], sku)
    expect(state, loaded=True, best={"promotion_id": cheap, "current_price_cents": 500})
    assert abs(datetime.fromisoformat(state["time"]) - datetime.now(UTC)) < timedelta(minutes=1), state
    expect(await c.grab(unique("o"), cheap, channel="web"), granted=True)
    await until(c, lambda state: state["best"]["promotion_id"] == dear, sku)
    await c("call_off_promotion", dear, refund=False)
    await until(c, lambda state: ids(state) == [cheap, coming[0]] and not state.get("best"), sku)
    await c("close_view")


async def test_the_best_offer_is_the_lowest_price_that_applies_in_the_currency(t: Fixture) -> None:
    mock = await t.mock()
    draw = sale("a", 100, buyable=False, reason="draw_pending", sku_ids=["tea", "cup", "tea"])
    gone = sale("b", 200, buyable=False, reason="sold_out", price_state="original")
    serve(mock, page(draw, gone, sale("c", 300, currency="USD"), sale("d", 600), sale("e"), sale("f")))
    c = await open_view(t, mock)
    assert await c("wait_for_view", wait_ms=30_000)
    assert ids(await read(c)) == list("abcdef")
    for sku_id, currency, best in (("tea", "CNY", "e"), ("tea", "USD", "c"), ("cup", "CNY", "a")):
        expect(await read(c, sku_id, currency), best={"promotion_id": best})
    expect(await read(c, "tea", "EUR"), best=None)
    expect(await read(c, "salt"), loaded=True, sales=[], best=None)
    await c("close_view")


async def test_a_view_logs_the_first_currency_that_is_not_three_capitals(t: Fixture) -> None:
    async with logging_view(t) as (c, warnings):
        expect(await read(c, "1001", "USD"), best={"promotion_id": "a"})
        expect(await read(c, "1001", "EUR"), best=None)
        assert not warnings(), warnings()
        for currency in ("usd", "usd", "US$", "DOLLAR"):
            expect(await read(c, "1001", currency), sales=[{"promotion_id": "a"}], best=None)
            assert len(warnings()) == 1 and "three capital letters" in warnings()[0], warnings()
        assert "usd" in warnings()[0], warnings()


async def test_a_view_logs_the_first_sku_that_is_not_a_string(t: Fixture) -> None:
    async with logging_view(t) as (c, warnings):
        # The Java adapter passes null for all of these.
        for sku_id in (1001, 1001, None):
            expect(await c("read_view", id=sku_id, currency="USD"), sales=[], best=None)
            assert len(warnings()) == 1 and "SKU is not a string" in warnings()[0], warnings()
        await read(c, "1001", "usd")
        assert len(warnings()) == 2, warnings()


async def test_a_view_shows_only_whole_polls_and_keeps_the_pages_that_have_not_changed(t: Fixture) -> None:
    mock = await t.mock()
    c = await open_view(t, mock)
    request = await mock.next()
    assert request.query == {"all": "true", "current": "true", "channel": "web"}, request.query
    request.respond(200, page(sale("a & 茶", starts_at=after(-1)), next="a & 茶"), etag='W/"1"')
    request = await mock.next()
    assert request.query["after"] == "a & 茶" and "if-none-match" not in request.headers
    request.respond(200, page(next="b"), etag='W/"2"')
    request = await mock.next()
    expect(await read(c), loaded=False, stale=True, sales=[], best=None)
    assert not await c("wait_for_view", wait_ms=20)
    request.respond(200, page(sale("c")), etag='W/"3"')

    for number in (1, 2):
        request = await mock.next()
        assert request.headers["if-none-match"] == f'W/"{number}"'
        request.respond(304, "", qiang_server_time=TIME)
    request = await mock.next()
    assert ids(await read(c)) == ["c", "a & 茶"]
    request.respond(200, page(sale("d", 400)), etag='W/"4"')
    await mock.next()
    expect(await read(c), sales=[{"promotion_id": "d"}, {"promotion_id": "a & 茶"}], best={"promotion_id": "d"})
    await c("close_view")


async def test_a_sale_ends_by_the_clock_of_the_server_without_a_poll(t: Fixture) -> None:
    mock = await t.mock()
    c = await open_view(t, mock)
    (await mock.next()).respond(200, page(sale("a", ends_at=after(3600)), sale("b", ends_at=after(7200))), etag='"1"')
    request = await mock.next()
    assert ids(await read(c)) == ["a", "b"]
    # No later poll gets a response.
    request.respond(304, "", qiang_server_time=after(3599.5))
    state = await until(c, lambda state: ids(state) == ["b"])
    assert datetime.fromisoformat(state["time"]) >= datetime.fromisoformat(after(3600)), state
    await c("close_view")


async def test_a_view_polls_when_a_sale_starts(t: Fixture) -> None:
    mock = await t.mock()
    c = await open_view(t, mock)
    # A busy machine can only delay a poll. So this start lies after the usual pause.
    coming = sale("a", state="scheduled", starts_at=after(1.4))
    request, sent_at = await mock.next(), time.monotonic()
    request.respond(200, page(coming))
    assert (await mock.next()).received_at - sent_at > 1.35
    await c("close_view")


async def test_a_view_starts_in_an_outage_and_keeps_its_prices_in_the_next(t: Fixture) -> None:
    mock = await t.mock()
    mock.handler = lambda request: request.reject(503, "unavailable", retry_after="3600")
    c = await open_view(t, mock)
    expect(await until_error(c, "unavailable"), loaded=False, stale=True)
    serve(mock, page(sale("a", 700, reason="unavailable", **NOT_BUYABLE), stale=True))
    expect(await until(c, lambda state: state["loaded"]), stale=True, best={"current_price_cents": 700, **NOT_BUYABLE})
    serve(mock, page(sale("a"), sale("b", buyable=False, reason="sold_out", price_state="original")))
    await until(c, lambda state: not state["stale"] and not state.get("error") and state["best"]["buyable"])

    # A node without a leader has an older price. The other bodies must not empty the view either.
    old = page(sale("a", 700, reason="unavailable", **NOT_BUYABLE), stale=True)
    kept = [{"current_price_cents": 500, "reason": "unavailable", **NOT_BUYABLE}, {"reason": "sold_out"}]
    for body, cause in ((old, "leader"), (problem(401, "unauthorised"), "401"), (page(promotions=7), "malformed")):
        serve(mock, body)
        expect(await until_error(c, cause), loaded=True, stale=True, sales=kept, best=kept[0])
    await c("close_view")


async def test_nothing_is_buyable_while_a_poll_hangs(t: Fixture) -> None:
    mock = await t.mock()
    c = await open_view(t, mock, timeout_ms=120_000)
    (await mock.next()).respond(200, page(sale("a")))
    await mock.next()
    state = await until(c, lambda state: state["stale"])
    expect(state, error=None, best={"current_price_cents": 500, **NOT_BUYABLE})
    await c("close_view")


async def test_a_rejected_or_incomplete_list_never_looks_like_one_without_sales(t: Fixture) -> None:
    without_next = {"promotions": [], "stale": False, "server_time": TIME}
    for body, cause in ((problem(400, "invalid_request", field="all"), "400"), (without_next, "malformed")):
        mock = await t.mock()
        serve(mock, body)
        c = await open_view(t, mock)
        expect(await until_error(c, cause), loaded=False, stale=True)
        await c("close_view")


async def test_a_poll_passes_over_nodes_that_reject_it_or_are_cut_off(t: Fixture) -> None:
    rejecting, cut_off, good = [await t.mock() for _ in range(3)]
    serve(rejecting, problem(401, "unauthorised"))
    serve(cut_off, page(stale=True))
    c = await open_view(t, rejecting, cut_off, good)
    # The first requests go to all nodes in turn.
    for number in range(12):
        (await good.next()).respond(200, page(sale(f"p{number}"), next=f"p{number}"))
    (await good.next()).respond(200, page())
    await good.next()
    state = await read(c)
    assert len(ids(state)) == 12 and not state.get("error") and rejecting.requests and cut_off.requests, state
    await c("close_view")


async def test_closing_a_view_or_its_client_stops_the_polls(t: Fixture) -> None:
    async def close_with(op: str) -> None:
        mock = await t.mock()
        c = await open_view(t, mock)
        (await mock.next()).respond(200, page(sale("a")))
        request = await mock.next()
        await c(op)
        request.respond(200, page(sale("b")))
        await asyncio.sleep(QUIET_S)
        expect(await read(c), stale=True, error=None, sales=[{"promotion_id": "a", **NOT_BUYABLE}])
        assert not await c("wait_for_view", wait_ms=120_000)
        assert len(mock.requests) == 2

    await asyncio.gather(close_with("close_view"), close_with("close"))
