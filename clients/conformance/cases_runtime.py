"""What concerns the runtime of one language. `run.py` selects the adapters for each case."""

from fixture import Fixture, expect
from mock_node import Request


async def test_the_blocking_client_runs_no_event_loop_on_a_gevent_worker(t: Fixture) -> None:
    mock = await t.mock()
    # A host name, because the lookup needs threads too.
    worker = t.adapter.send("run_under_gevent", "", {"url": mock.url.replace("127.0.0.1", "localhost")})
    held: list[Request] = []

    def respond_when_all_have_arrived(request: Request) -> None:
        held.append(request)
        while held and sum(len(one.batch) for one in mock.requests) >= 3:
            held.pop().succeed()

    mock.handler = respond_when_all_have_arrived
    expect(await worker, status=0, output="ok\n")


async def test_a_call_from_another_event_loop_fails_before_it_sends_anything(t: Fixture) -> None:
    mock = await t.mock()
    mock.handler = Request.succeed
    c = await t.client(mock)
    await c.grab("o")
    assert "another event loop" in (await c("confirm_in_another_loop", "o").fails("other"))["message"]
    expect(await c("confirm", "o"), ok=True)
    assert len(mock.requests) == 2


async def test_a_closed_client_leaves_no_thread(t: Fixture) -> None:
    mock, adapter = await t.mock(), await t.adapter.another()
    try:
        before = set(await adapter.send("threads", "", {}))
        c = await adapter.open([mock.url], timeout_ms=30_000, hedge_delay_ms=10_000)
        grab = c.grab("o")
        (await mock.next()).succeed()
        await grab
        read = c("get_promotion", "P")
        await mock.next()
        await c("close")
        started = set(await adapter.send("threads", "", {})) - before
        # The JDK completes HTTP responses on its shared pool. With two cores, it uses a short thread for each.
        assert not [name for name in started if not name.startswith(("ForkJoinPool.commonPool", "Thread-"))], started
        await read.fails("unavailable")
    finally:
        await adapter.stop()
