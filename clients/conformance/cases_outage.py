"""Failing fast while no node is ready, against mocks."""

import asyncio
import re
import time
from functools import partial

from adapters import Call, Client, unique
from cases_storefront import respond
from fixture import Fixture, expect
from mock_node import Mock, Request, problem

DEFAULT_TIMEOUT_MS = 10_000
# A little more than the time after which a client counts as idle.
IDLE_S = 2.1


async def unready_node(t: Fixture, outage: bool | None) -> Mock:
    mock = await t.mock()
    mock.ready, mock.outage = 503, outage
    mock.handler = lambda request: request.results(*(problem(503, "unavailable") for _ in request.batch))
    return mock


def recover(mock: Mock) -> None:
    mock.ready, mock.handler = 200, Request.succeed


async def is_refused(grab: Call) -> bool:
    return "has an outage" in (await grab.outcome).get("message", "")


async def probed(mock: Mock, count: int) -> None:
    """Waits for new probes. A client sends the next one only after it has recorded the last."""
    while not mock.health_checks.empty():
        mock.health_checks.get_nowait()
    for _ in range(count):
        await mock.health_checks.get()


async def until_refused(c: Client) -> None:
    while not await is_refused(c.grab(unique("o"), timeout_ms=1000)):
        pass


async def test_only_its_own_health_check_brings_a_failed_node_back(t: Fixture) -> None:
    silent, healthy = await silent_node(t), await t.mock()
    silent.handler, healthy.handler = Request.drop, respond
    c = await t.client(silent, healthy, hedge_delay_ms=4000)
    await c.grab("o")
    silent.handler, failed_at = None, time.monotonic()
    # A node is skipped for 10 s in any case. The first reads after that would go to all nodes in turn.
    await asyncio.sleep(9)
    while time.monotonic() < failed_at + 11:
        await c("availability", "P")
        await asyncio.sleep(0.5)
    assert len(silent.requests) == 1
    silent.ready = 200
    silent.handler = healthy.handler = lambda request: request.succeed(qiang_leader=silent.address)
    while len(silent.requests) == 1:
        await c.grab("o")
        await asyncio.sleep(0.1)


async def test_a_wrong_ca_or_scheme_is_not_reported_as_an_outage(t: Fixture) -> None:
    async def check(url: str, cause: str) -> None:
        c, message = await t.client(url, timeout_ms=DEFAULT_TIMEOUT_MS), ""
        # A runtime may need seconds to set up TLS on a busy machine.
        await c("get_promotion", "P", timeout_ms=1000).fails("unavailable")
        while "no node is reachable" not in message:
            message = (await c.grab(unique("o")).fails("unavailable", "unknown"))["message"]
            assert re.search(cause, message, re.IGNORECASE) and "outage" not in message, message
            # A call gives up shortly before its deadline. The next should find the outage known.
            await asyncio.sleep(0 if "reachable" in message else 1)
        await c("close")

    # The other cases give their clients this node's CA, in the same process.
    plain = t.cluster.urls[0].replace("http", "https")
    await asyncio.gather(check(t.secure.url, "certifica"), check(plain, "SSL|HTTPS client"))


def reject_once(mock: Mock, request: Request) -> None:
    mock.handler = None
    request.reject(503, "disk_on_fire")


async def test_an_attempt_that_the_deadline_cuts_off_does_not_hide_the_earlier_failure(t: Fixture) -> None:
    # A read, and a call in a batch.
    for op in ("get_promotion", "confirm"):
        # On a busy machine, the deadline may come before the second attempt.
        for timeout_ms in (1000, 4000, 16_000):
            mock = await t.mock()
            mock.handler = partial(reject_once, mock)
            call = (await t.client(mock, hedge_delay_ms=30_000))(op, "id", timeout_ms=timeout_ms)
            message = (await call.fails("unavailable", "unknown"))["message"]
            if len(mock.requests) == 2:
                break
        assert "disk_on_fire" in message, message


async def test_only_new_grabs_are_refused_in_an_outage_and_sales_resume_by_themselves(t: Fixture) -> None:
    mock = await unready_node(t, outage=False)
    refuse, mock.handler = mock.handler, None
    c = await t.client(mock, t.dead_node(), timeout_ms=DEFAULT_TIMEOUT_MS, hook="record")
    lost = c.grab("lost")
    (await mock.next()).drop()
    mock.handler, mock.outage = refuse, True
    await until_refused(c)
    waiting = [lost, c("confirm", "a"), c("cancel", "b", reason="user"), c.grab("patient", timeout_ms=30_000)]
    # A grab does not even wait for an earlier call on its order.
    for op, order in (("grab", "new"), ("grab_or_wait", "new"), ("reserve", "lost")):
        grab = c.grab(order, op=op, pin="refused")
        assert await grab.fails("unavailable") and await is_refused(grab)
    assert not any(b"refused" in request.body for request in mock.requests)
    assert sum(not one.get("node") and one["outcome"] == "not_executed" for one in await c("attempts")) >= 3
    recover(mock)
    for call in waiting:
        await call
    expect(await c.grab("o"), granted=True)


async def test_a_node_that_is_ready_or_expects_to_recover_rules_out_an_outage(t: Fixture) -> None:
    for ready in (200, 503):
        cut_off, other = await unready_node(t, outage=True), await unready_node(t, outage=False)
        other.ready = ready
        c = await t.client(cut_off, other, timeout_ms=DEFAULT_TIMEOUT_MS)
        first = c.grab("first")
        await probed(cut_off, 2)
        second = c.grab("second")
        await probed(cut_off, 1)
        recover(other)
        expect({"grabs": [await first, await second]}, grabs=[{"granted": True}] * 2)


async def silent_node(t: Fixture) -> Mock:
    mock = await t.mock()
    mock.ready = None
    return mock


async def test_the_first_grabs_after_a_failure_are_refused_and_not_sent_to_a_silent_node(t: Fixture) -> None:
    # A grab counts as new for only a second. If the machine stalls for that long, the setup is repeated.
    for _ in range(5):
        survivor, silent = await unready_node(t, outage=True), await silent_node(t)
        start = time.monotonic()
        c = await t.client(survivor, silent, timeout_ms=DEFAULT_TIMEOUT_MS, hedge_delay_ms=3000)
        # An adapter's first call is slow.
        refuse, survivor.handler = survivor.handler, Request.succeed
        await c.grab("before", timeout_ms=30_000)
        survivor.handler = refuse
        first = c.grab("first")
        await survivor.health_checks.get()
        second = c.grab("second", op="reserve")
        await c.grab("hasty", timeout_ms=50).fails("unavailable")
        if time.monotonic() - start < 1:
            break
    for grab in (first, second):
        assert await grab.fails("unavailable") and await is_refused(grab)
    assert len(survivor.requests) == 2 and not silent.requests


async def test_an_idle_client_learns_of_an_outage_without_a_call(t: Fixture) -> None:
    own, survivor = await t.mock(), await unready_node(t, outage=True)
    own.handler = Request.succeed
    c = await t.client(own, survivor, hedge_delay_ms=1000)
    await asyncio.sleep(IDLE_S)
    await c.grab("before")
    await survivor.health_checks.get()
    own.ready, own.handler = None, None
    # These outlast the probe of the silent node. With its short timeout, the grab waits for no probe.
    await probed(survivor, 8)
    grab = c.grab("new", pin="refused", timeout_ms=1900)
    assert await grab.fails("unavailable") and await is_refused(grab)
    assert not any(b"refused" in request.body for request in own.requests + survivor.requests)


async def test_a_client_without_recent_checks_probes_before_it_sends_a_grab(t: Fixture) -> None:
    silent, survivor = await silent_node(t), await unready_node(t, outage=True)
    options = {"timeout_ms": DEFAULT_TIMEOUT_MS, "hedge_delay_ms": 3000}
    plain, paying = await t.client(silent, survivor, **options), await t.client(silent, survivor, **options)
    await asyncio.sleep(IDLE_S)
    paying("confirm", "paid")
    await silent.next()
    for grab in (plain.grab("o", pin="refused"), paying.grab("o", pin="refused")):
        assert await grab.fails("unavailable") and await is_refused(grab)
    assert not any(b"refused" in request.body for request in silent.requests + survivor.requests)


async def test_a_grab_does_not_spend_its_timeout_on_the_probes_of_an_idle_client(t: Fixture) -> None:
    gateway = await silent_node(t)
    gateway.handler = Request.succeed
    c = await t.client(gateway, timeout_ms=DEFAULT_TIMEOUT_MS, hedge_delay_ms=2 * DEFAULT_TIMEOUT_MS)
    await asyncio.sleep(IDLE_S)
    expect(await c.grab("o"), granted=True)


async def test_an_idle_client_keeps_selling_through_a_gateway_that_blocks_its_probes(t: Fixture) -> None:
    gateway = await t.mock()
    gateway.ready, gateway.handler = 503, Request.succeed
    c = await t.client(gateway, timeout_ms=DEFAULT_TIMEOUT_MS)
    await asyncio.sleep(IDLE_S)
    expect(await c.grab("first"), granted=True)
    # At four per second, these take longer than an outage needs to become known.
    await probed(gateway, 46)
    expect(await c.grab("second"), granted=True)


async def test_a_grab_does_not_wait_for_the_probe_of_a_silent_node_if_another_has_no_outage(t: Fixture) -> None:
    for ready in (200, 503):
        cut_off, other = await unready_node(t, outage=True), await unready_node(t, outage=False)
        other.ready, other.handler = ready, Request.succeed
        c = await t.client(cut_off, other, await silent_node(t), timeout_ms=DEFAULT_TIMEOUT_MS)
        expect(await c.grab("o"), granted=True)


async def test_an_outage_that_no_node_reports_is_known_after_10_s_and_ends_with_a_probe(t: Fixture) -> None:
    mock = await unready_node(t, outage=None)
    mock.handler = lambda request: request.reject(503, "unavailable", retry_after="3600")
    c, start = await t.client(mock, timeout_ms=DEFAULT_TIMEOUT_MS), time.monotonic()
    while not await is_refused(c.grab("o")):
        await probed(mock, 4)
    assert time.monotonic() - start >= 10
    recover(mock)
    await probed(mock, 1)
    while await is_refused(grab := c.grab("o")):
        pass
    expect(await grab, granted=True)
