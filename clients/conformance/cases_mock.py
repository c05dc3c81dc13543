"""Batching, retries and failover, against mocks. No case depends on how fast the machine is."""

import asyncio
import json
import time
from collections.abc import Callable
from functools import partial

from adapters import Client, Json
from fixture import Fixture, expect
from mock_node import TIME, Mock, Request, problem, success

BATCHES_MAX = 64
ABANDONED = {"cancel": {"order_id": "o", "reason": "downstream", "promotion_ids": ["P"]}}
WAITING: Json = {"status": 202, "order_id": "o", "outcome": "waiting", "position": 3, "replayed": False}
PROMOTION: Json = {"promotion_id": "P", "state": "ended", "limits": {}, "rate": None, "price": None, "created_at": TIME}


async def occupy_all_batches(c: Client, mock: Mock) -> list[Request]:
    """Each of these calls is sent alone, although no batch completes. Further calls must queue."""
    held = []
    for number in range(BATCHES_MAX):
        c.grab(f"held-{number}")
        held.append(await mock.next())
        assert len(held[-1].batch) == 1
    return held


async def wait_for_queued_calls(c: Client) -> None:
    """A call that starts later has timed out in the queue, so the earlier calls have long been queued."""
    await c.grab("late", timeout_ms=500).fails("unavailable")


async def assert_next_is_not_a_cancel(c: Client, mock: Mock) -> None:
    """A background cancel would come before the next call on its order."""
    confirm = c("confirm", "o")
    request = await mock.next()
    assert request.batch == [{"confirm": {"order_id": "o"}}], request.batch
    request.succeed()
    await confirm


async def test_concurrent_calls_share_a_batch(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    held = await occupy_all_batches(c, mock)
    calls = [c.grab("o-0"), c("confirm", "o-1"), c("cancel", "o-2", reason="user"), c.grab("o-3")]
    await wait_for_queued_calls(c)
    held[0].succeed()
    shared = await mock.next()
    assert len(shared.batch) == len(calls), shared.batch
    shared.succeed()
    results = await asyncio.gather(*calls)
    assert [(result.get("order") or result)["order_id"] for result in results] == ["o-0", "o-1", "o-2", "o-3"]


async def test_a_waiting_order_shares_a_batch_and_is_not_cancelled(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock, cancel_abandoned=True)
    held = await occupy_all_batches(c, mock)
    plain, waiting = c.grab("plain", channel="box-office"), c.grab_or_wait("o", keys={"card": "c-1"})
    await wait_for_queued_calls(c)
    held[0].succeed()
    shared = await mock.next()
    sent = {request["grab"]["order_id"]: request["grab"] for request in shared.batch}
    expect(sent, plain={"channel": "box-office"}, o={"wait": True, "keys": {"card": "c-1"}})
    # An older node would reject these fields.
    assert not {"wait", "keys"} & sent["plain"].keys(), sent
    shared.results(*(WAITING if "wait" in request["grab"] else success(request) for request in shared.batch))
    expect(await plain, granted=True)
    expect(await waiting, granted=False, waiting=True, position=3)
    await assert_next_is_not_a_cancel(c, mock)


async def test_terms_that_are_not_set_are_not_sent(t: Fixture) -> None:
    mock = await t.mock()
    terms: Json = {"limits": {"per_pin": 1}, "rate": {"window_ms": 1000, "attempts": 0}}
    promotion = {"promotion_id": "P", "quantity": 1, **terms}
    call = (await t.client(mock))("create_promotion", **promotion)
    request = await mock.next()
    assert json.loads(request.body) == promotion, request.body
    request.respond(200, PROMOTION)
    expect(await call, available=None)


async def test_a_read_has_no_headers_of_a_body(t: Fixture) -> None:
    mock = await t.mock()
    call = (await t.client(mock))("get_promotion", "P")
    request = await mock.next()
    assert request.method == "GET"
    assert not {"content-type", "content-length"} & request.headers.keys(), request.headers
    request.respond(200, PROMOTION)
    expect(await call, promotion_id="P")


async def test_a_change_of_a_promotion_is_sent_as_a_merge_patch(t: Fixture) -> None:
    mock = await t.mock()
    patch: Json = {"limits": {"per_pin": 1, "per_ip": None}, "ends_at": None}
    call = (await t.client(mock))("merge_promotion", "P", **patch)
    request = await mock.next()
    # Without this content type, a node of an earlier release would remove the other limits.
    assert (request.method, request.headers["content-type"]) == ("PATCH", "application/merge-patch+json")
    assert json.loads(request.body) == patch, request.body
    request.respond(200, PROMOTION)
    expect(await call, promotion_id="P")


async def test_a_request_that_breaks_its_batch_fails_alone(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    held = await occupy_all_batches(c, mock)
    calls = {order: c.grab(order) for order in ("a", "b", "poison", "c", "d")}
    await wait_for_queued_calls(c)
    mock.handler = lambda r: r.reject(400, "invalid_request") if b"poison" in r.body else r.succeed()
    held[0].succeed()
    await calls.pop("poison").is_rejected("invalid_request")
    for order, call in calls.items():
        expect(await call, granted=True, order_id=order)
    assert len(mock.requests[BATCHES_MAX].batch) > 1


async def test_a_batch_stays_below_the_body_limit(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    held = await occupy_all_batches(c, mock)
    calls = [c.grab(f"o-{number}", pin="红" * 40_000) for number in range(10)]
    await wait_for_queued_calls(c)
    mock.handler = Request.succeed
    held[0].succeed()
    await asyncio.gather(*calls)
    assert max(len(request.body) for request in mock.requests) <= 1 << 20


async def test_calls_on_one_order_keep_their_order_across_retries(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    grab = c.grab("o")
    first = await mock.next()
    # A call that times out in the queue was not sent, and does not let later calls pass.
    await c("cancel", "o", reason="user", timeout_ms=200).fails("unavailable")
    confirm = c("confirm", "o")
    await c("get_order", "o", timeout_ms=200).fails("unavailable")
    first.results(problem(504, "outcome_unknown"))
    for expected in (first.batch, [{"confirm": {"order_id": "o"}}]):
        request = await mock.next()
        assert request.batch == expected, request.batch
        request.succeed()
    expect(await grab, granted=True)
    expect(await confirm, ok=True)


async def test_requests_follow_the_leader_among_the_configured_nodes(t: Fixture) -> None:
    follower, leader, stranger = await t.mock(), await t.mock(), await t.mock()
    follower.handler = lambda request: request.succeed(qiang_leader=leader.address)
    leader.handler = lambda request: request.succeed(qiang_leader=stranger.address)
    stranger.handler = Request.succeed
    c = await t.client(follower, leader)
    for number in range(3):
        await c.grab(f"o-{number}")
    leader.handler = lambda request: request.respond(307, "", location=f"{stranger.url}/v1/batch")
    await c.grab("o").fails("unknown")
    assert [len(mock.requests) for mock in (follower, leader, stranger)] == [1, 3, 0]


async def test_a_call_moves_on_from_each_kind_of_failed_node(t: Fixture) -> None:
    failures: list[Callable[[Request], None]] = [
        Request.drop,
        lambda request: request.reject(503, "unavailable", retry_after="3600"),
        lambda request: request.results(problem(503, "unavailable")),
        lambda request: request.results(problem(599, "newer_failure")),
        lambda request: request.reject(404, "not_found"),
        lambda request: request.reject_as_gateway(404, "route_not_found"),
        lambda request: request.respond(502, "<html>Bad Gateway</html>"),
        lambda request: request.respond(200, "<html>Welcome</html>"),
        lambda request: request.results(),
    ]
    for failure in failures:
        bad, good = await t.mock(), await t.mock()
        bad.handler = failure
        # The failed node is avoided although it is named as the leader.
        good.handler = partial(Request.succeed, qiang_leader=bad.address)
        c = await t.client(t.dead_node(), bad, good)
        expect(await c.grab("o"), granted=True)
        await c.grab("next")
        assert [request.batch for request in bad.requests] == [good.requests[0].batch]


async def test_a_silent_node_gets_a_hedge_on_another_node(t: Fixture) -> None:
    # Frozen, without a quorum, and ready but behind a lost connection.
    for ready in (None, 503, 200):
        silent, good = await t.mock(), await t.mock()
        silent.ready, good.handler = ready, Request.succeed
        c = await t.client(silent, good, hedge_delay_ms=100)
        expect(await c.grab("o"), granted=True)
        assert (await silent.next()).batch == good.requests[0].batch


async def test_a_slow_node_that_is_ready_gets_no_hedge(t: Fixture) -> None:
    slow, other = await t.mock(), await t.mock()
    c = await t.client(slow, other, hedge_delay_ms=1000)
    grab = c.grab("o")
    for _ in range(2):
        await slow.health_checks.get()
    (await slow.next()).succeed()
    expect(await grab, granted=True)
    assert not other.requests


async def test_slow_requests_share_the_health_checks_of_their_node(t: Fixture) -> None:
    slow = await t.mock()
    c, start = await t.client(slow, hedge_delay_ms=1000), time.monotonic()
    for number in range(8):
        c("get_promotion", f"p-{number}")
        await slow.next()
    checks = [await slow.health_checks.get() for _ in range(3)]
    assert checks[-1].received_at - start >= 2.9


async def test_a_timeout_below_the_hedge_delay_still_leaves_a_frozen_node(t: Fixture) -> None:
    frozen, good = await t.mock(), await t.mock()
    frozen.ready, good.handler = None, Request.succeed
    c = await t.client(frozen, good)
    await c("confirm", "o", timeout_ms=500).fails("unknown")
    # The batch times out just after its call, so one more call may still go to the frozen node.
    await c("confirm", "o", timeout_ms=500).outcome
    expect(await c("confirm", "o"), ok=True)


async def test_retry_after_is_honoured(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    grab = c.grab("o")
    (await mock.next()).reject(429, "overloaded", retry_after="1")
    (await mock.next()).results(problem(429, "overloaded"))
    (await mock.next()).reject(503, "unavailable", retry_after="1")
    (await mock.next()).succeed()
    expect(await grab, granted=True)
    times = [request.received_at for request in mock.requests]
    assert all(times[attempt + 1] - times[attempt] >= 1 for attempt in range(3)), times


async def test_a_full_memory_or_disk_is_retried_on_the_same_node_and_cancels_nothing(t: Fixture) -> None:
    mock, other = await t.mock(), await t.mock()
    c = await t.client(mock, other, cancel_abandoned=True)
    grab = c.grab("o")
    (await mock.next()).results(problem(429, "memory_full"))
    (await mock.next()).reject(429, "disk_full", retry_after="3600")
    await grab.fails("unavailable")
    await assert_next_is_not_a_cancel(c, mock)
    assert not other.requests


async def test_nothing_done_is_not_an_unknown_outcome(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(t.dead_node(), mock, cancel_abandoned=True)
    grab = c.grab("o")
    (await mock.next()).reject(408, "request_timeout")
    # This wait would pass the deadline, so the call fails at once.
    (await mock.next()).reject(429, "overloaded", retry_after="3600")
    await grab.fails("unavailable")
    await assert_next_is_not_a_cancel(c, mock)
    # A read changes nothing, even if it gets no response.
    await c("get_promotion", "P", timeout_ms=200).fails("unavailable")


async def test_an_unknown_outcome_stays_unknown_and_is_cancelled_in_advance(t: Fixture) -> None:
    endings: list[Callable[[Request], None]] = [
        lambda request: request.reject(503, "unavailable", retry_after="3600"),
        lambda request: request.reject(401, "unauthorised"),
        lambda request: request.respond(403, "a gateway rejects the request"),
        lambda request: request.results(success(request.batch[0]) | {"outcome": "newer_outcome"}),
    ]
    for ending in endings:
        mock = await t.mock()
        grab = (await t.client(mock, cancel_abandoned=True)).grab("o")
        (await mock.next()).respond(503, "a gateway does not know what the node did")
        ending(await mock.next())
        await grab.fails("unknown")
        # The cancel is retried too.
        for respond in (Request.drop, Request.succeed):
            cancel = await mock.next()
            expect(cancel.batch[0], **ABANDONED)
            respond(cancel)


async def test_a_grab_is_cancelled_at_its_deadline_and_close_waits_for_that(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock, cancel_abandoned=True)
    mock.handler = lambda request: None if "grab" in request.batch[0] else request.reject(429, "overloaded")
    outcome = await c.grab("o", timeout_ms=1000).fails("unknown")
    assert outcome["ms"] >= 990, outcome
    mock.handler = None
    close = c("close")
    while "cancel" not in (cancel := await mock.next()).batch[0]:
        pass
    expect(cancel.batch[0], **ABANDONED)
    assert not close.outcome.done()
    cancel.succeed()
    await close
    await c.grab("later").fails("unavailable")


async def test_an_aborted_grab_is_cancelled(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock, cancel_abandoned=True)
    grab = c.grab("o")
    await mock.next()
    await c("abort", call=grab.command["call"])
    await grab.fails("unknown", "cancelled")
    cancel = await mock.next()
    expect(cancel.batch[0], **ABANDONED)
    cancel.succeed()


async def test_a_grant_is_cancelled_if_its_future_was_cancelled_just_before(t: Fixture) -> None:
    grant = success({"grab": {"order_id": "o", "items": [{"promotion_id": "P", "quantity": 1}]}})
    for op, result in (("grab", grant), ("grab_or_wait", WAITING)):
        mock = await t.mock()
        c = await t.client(mock, hold_results=True, cancel_abandoned=True)
        grab = c.grab("o", op=op)
        (await mock.next()).results(result)
        await c("abort_held_result", call=grab.command["call"])
        await grab.fails("cancelled")
        # The executor still holds the grant. If the cancel waited for it, it would release the order of this repeat.
        c.grab("o")
        cancel = await mock.next()
        expect(cancel.batch[0], **ABANDONED)
        cancel.succeed()
        assert "grab" in (await mock.next()).batch[0]


async def test_a_refusal_after_a_lost_attempt_is_cancelled_unless_the_order_exists(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock, cancel_abandoned=True)
    existing = {"order_id": "o", "state": "held", "items": []}
    sold_out = problem(409, "sold_out", promotion_id="P")
    cases: list[tuple[bool, Json]] = [(False, sold_out), (True, problem(422, "order_mismatch", order=existing))]
    for lost, refusal in [*cases, (True, sold_out)]:
        grab = c.grab("o")
        if lost:
            (await mock.next()).drop()
        (await mock.next()).results(refusal)
        expect(await grab, granted=False, code=refusal["code"])
        if (lost, refusal) in cases:
            await assert_next_is_not_a_cancel(c, mock)
    cancel = await mock.next()
    expect(cancel.batch[0], **ABANDONED)
    cancel.succeed()


async def test_by_default_no_ending_of_a_grab_cancels_its_order(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    grab = c.grab("o")
    (await mock.next()).reject(504, "outcome_unknown", retry_after="3600")
    await grab.fails("unknown")
    await assert_next_is_not_a_cancel(c, mock)
    grab = c.grab("o")
    (await mock.next()).drop()
    (await mock.next()).results(problem(409, "sold_out", promotion_id="P"))
    expect(await grab, code="sold_out")
    await assert_next_is_not_a_cancel(c, mock)


async def test_by_default_an_aborted_grab_is_not_cancelled(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    grab = c.grab("o")
    await mock.next()
    await c("abort", call=grab.command["call"])
    await grab.fails("unknown", "cancelled")
    await assert_next_is_not_a_cancel(c, mock)


async def test_a_change_is_retried_only_if_nothing_was_done(t: Fixture) -> None:
    changes: dict[str, Json] = {
        "merge_promotion": {"add_quantity": 5},
        "change_order": {"pin": "bob"},
        "stop_promotion": {},
        "resume_promotion": {},
    }
    for op, body in changes.items():
        mock = await t.mock()
        call = (await t.client(mock))(op, "P", **body)
        (await mock.next()).reject(503, "unavailable")
        (await mock.next()).drop()
        await call.fails("unknown")
        assert len(mock.requests) == 2
    frozen, other = await t.mock(), await t.mock()
    frozen.ready = None
    c = await t.client(frozen, other, hedge_delay_ms=50)
    await c("merge_promotion", "P", add_quantity=5, timeout_ms=700).fails("unknown")
    assert not other.requests


async def test_the_http_library_does_not_hide_a_lost_attempt(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    # Libraries repeat a DELETE by themselves if it fails on a reused connection.
    call = c("get_promotion", "P")
    (await mock.next()).respond(200, PROMOTION)
    await call
    call = c("delete_promotion", "P")
    (await mock.next()).drop()
    (await mock.next()).reject(503, "unavailable", retry_after="3600")
    await call.fails("unknown")


async def test_a_malformed_response_outside_a_batch_is_retried(t: Fixture) -> None:
    mock = await t.mock()
    mock.handler = lambda request: request.respond(200, '{"promotion_id":' if len(mock.requests) == 1 else PROMOTION)
    c = await t.client(mock)
    expect(await c("get_promotion", "P"), promotion_id="P")


async def test_each_queued_call_ends_at_its_own_deadline(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock, timeout_ms=3_600_000, hedge_delay_ms=3_600_000, cancel_abandoned=True)
    held = await occupy_all_batches(c, mock)
    timeouts = (900, 300, 600)
    calls = [c.grab(f"o-{timeout_ms}", timeout_ms=timeout_ms) for timeout_ms in timeouts]
    for timeout_ms, call in zip(timeouts, calls, strict=True):
        assert (await call.fails("unavailable"))["ms"] >= timeout_ms - 10
    for request in held:
        request.succeed()
    await assert_next_is_not_a_cancel(c, mock)


async def test_a_call_off_is_repeated_until_it_is_done(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    call = c("call_off_promotion", "P", refund=False)
    for held in (2, 1, 0):
        (await mock.next()).respond(200, PROMOTION | {"held": held, "done": held == 0})
    expect(await call, held=0)
    call = c("call_off_promotion", "P", refund=False)
    (await mock.next()).respond(200, PROMOTION | {"done": False})
    (await mock.next()).reject(503, "unavailable", retry_after="3600")
    await call.fails("unknown")


async def test_unknown_fields_and_codes_are_tolerated(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    newer: Json = {"newer": {"nested": [1.5e300, -1, 10**30, None, True, '}]"\\/\n\u2028']}}
    grant = success({"grab": {"order_id": "o", "items": [{"promotion_id": "P", "quantity": 1}]}})
    responses: list[Json | str] = [
        {"results": [grant]} | newer,
        {"results": [grant | newer]},
        {"results": [newer | grant]},
        {"results": [grant | {"items": [grant["items"][0] | newer]}]},
        json.dumps({"results": [grant]}, indent=1),
    ]
    for response in responses:
        call = c.grab("o")
        (await mock.next()).respond(200, response)
        expect(await call, granted=True, pay_by=TIME, items=[{"remaining": 7}])

    call = c.grab("o")
    (await mock.next()).results(problem(409, "newer_refusal", **newer))
    expect(await call, granted=False, code="newer_refusal", detail="from the mock")
    call = c.grab("o")
    (await mock.next()).results(problem(418, "newer_error", **newer))
    await call.is_rejected("newer_error")

    call = c("confirm", "o")
    request = await mock.next()
    request.results(success(request.batch[0]) | {"state": "shipped", "channel": "tv", "history": [newer]})
    expect(await call, ok=True, order={"state": "shipped", "channel": "tv"})
    call = c("get_promotion", "P")
    (await mock.next()).respond(200, PROMOTION | newer | {"state": "archived", "limits": {"per_pin": 2} | newer})
    expect(await call, state="archived", limits={"per_pin": 2})


async def test_all_pages_of_a_list_come_from_one_node(t: Fixture) -> None:
    follower, leader = await t.mock(), await t.mock()
    call = (await t.client(follower, leader))("list_orders")
    after = None
    for orders, cursor in ((["a"], "x&1"), ([], "x 2"), (["b"], None)):
        request = await follower.next()
        assert request.query.get("after") == after, request.query
        page = [{"order_id": order, "state": "held", "items": []} for order in orders]
        request.respond(200, {"orders": page, "next": cursor}, qiang_leader=leader.address)
        after = cursor
    assert [order["order_id"] for order in await call] == ["a", "b"]


async def test_a_list_starts_again_at_a_failover_and_repeats_no_order(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    call = c("list_orders", state="confirmed")
    pages = [(None, "ab", "1"), ("1", None, None), (None, "cb", "2"), ("2", None, None), (None, "dcae", None)]
    for after, orders, cursor in pages:
        request = await mock.next()
        expect(request.query, after=after, state="confirmed")
        if orders:
            page = [{"order_id": order, "state": "confirmed", "items": []} for order in orders]
            request.respond(200, {"orders": page, "next": cursor})
        else:
            request.reject(410, "orders_moved")
    assert [order["order_id"] for order in await call] == list("abcde")
    # Starting again cannot help on the first page.
    call = c("list_orders")
    (await mock.next()).reject(410, "orders_moved")
    await call.is_rejected("orders_moved")


async def test_an_erasure_is_repeated_until_it_is_done(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    call = c("erase", "a/b")
    for erased, done in ((256, False), (3, True)):
        (await mock.next()).respond(200, {"erased_orders": erased, "done": done})
    assert (await call, mock.requests[0].path) == (259, "/v1/pins/a%2Fb/erase")
    call = c("erase", "alice")
    (await mock.next()).respond(200, {"erased_orders": 256, "done": False})
    (await mock.next()).reject(409, "open_orders")
    await call.fails("unknown")


def cursor(number: int) -> str:
    return f"{number:020}"


def feed_page(next_cursor: int, *changes: Json) -> Json:
    return {"changes": changes, "next": cursor(next_cursor), "end": cursor(9), "history": "h"}


async def test_the_feed_keeps_its_cursor_and_history(t: Fixture) -> None:
    first, second = await t.mock(), await t.mock()
    call = (await t.client(first, second))("changes", after={"cursor": "now"}, count=2)
    request = await first.next()
    expect(request.query, after="now", wait_ms="0", history=None)
    request.respond(200, feed_page(3))
    # Neither a failed node nor an outage of all nodes ends the iteration.
    for mock in (first, second):
        request = await mock.next()
        expect(request.query, after=cursor(3), history="h", wait_ms="10000")
        request.reject(503, "unavailable", retry_after="3600")
    request = await first.next()
    expect(request.query, after=cursor(3), history="h")
    newer = {"cursor": cursor(4), "type": "order.gifted", "at": TIME, "items": 3, "pay_by": "soon"}
    closed = {"type": "promotion.closed", "at": TIME, "promotion_id": "P", "reason": "ended"}
    request.respond(200, feed_page(7, newer, closed | {"cursor": cursor(5)}, closed | {"cursor": cursor(6)}))
    # The position is that of the last change returned, not that of its page.
    expect(await call, changes=[{"type": "order.gifted"}, closed], position={"cursor": cursor(5), "history": "h"})


async def test_a_feed_that_is_not_followed_stops_at_the_end_and_reports_a_gap(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    call = c("changes", follow=False)
    for page in (feed_page(3), feed_page(9)):
        (await mock.next()).respond(200, page)
    expect(await call, changes=[], position={"cursor": cursor(9)})
    call = c("changes")
    (await mock.next()).respond(410, problem(410, "flows_forgotten", oldest=cursor(8)))
    expect(await call.is_rejected("flows_forgotten"), oldest=cursor(8))


async def test_a_response_that_is_not_a_page_does_not_move_the_feed(t: Fixture) -> None:
    mock = await t.mock()
    closed = {"cursor": cursor(4), "type": "promotion.closed", "at": TIME, "promotion_id": "P", "reason": "ended"}
    pages = [feed_page(4, closed), {"message": "a gateway's maintenance notice"}]
    mock.handler = lambda request: request.respond(200, pages.pop())
    c = await t.client(mock)
    expect(await c("changes", after={"cursor": cursor(3), "history": "h"}, count=1), changes=[closed])
    expect(mock.requests[1].query, after=cursor(3), history="h")


async def test_closing_the_client_ends_a_call_that_waits_for_its_retry(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock, timeout_ms=1000)
    grab = c.grab("o", timeout_ms=7_200_000)
    (await mock.next()).reject(429, "overloaded", retry_after="3600")
    await c("close")
    # On a busy machine, the client may close before it has read the response.
    await grab.fails("unavailable", "unknown")


async def test_closing_the_client_ends_a_waiting_feed(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)
    call = c("changes")
    await mock.next()
    await c("close")
    await call.fails("unavailable")


async def test_the_feed_reports_erasures_call_offs_and_token_names(t: Fixture) -> None:
    mock = await t.mock()
    call = (await t.client(mock))("changes", count=3)
    granted: Json = {"type": "order.granted", "order_id": "a", "pin": None, "ip": None}
    erased = {"type": "buyer.erased", "order_ids": ["a", "b"], "handed_over_ids": ["a"], "received_ids": ["b"]}
    called_off = {"type": "promotion.called_off", "promotion_id": "P", "call_off": {"refund": True}}
    changes = [granted, erased | {"by": "support"}, called_off]
    page = feed_page(3) | {"changes": [{"cursor": cursor(n), "at": TIME} | c for n, c in enumerate(changes, 1)]}
    (await mock.next()).respond(200, page)
    expect(await call, changes=changes)
