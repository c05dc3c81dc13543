"""What concerns the runtime of one language. `run.py` selects the adapters for each case."""

import asyncio
import socket
from pathlib import Path

from adapters import fails_unsent, unique
from cases_view import page, sale
from fixture import Fixture, expect
from mock_node import Request


async def test_the_blocking_client_runs_no_event_loop_on_a_gevent_worker(t: Fixture) -> None:
    mock = await t.mock()
    # A host name, because the lookup needs threads too.
    url = mock.url.replace("127.0.0.1", "localhost")
    worker = t.adapter.send("run_worker", "", {"program": "gevent_worker.py", "url": url})
    held: list[Request] = []

    def respond_when_all_have_arrived(request: Request) -> None:
        held.append(request)
        while held and sum(len(one.batch) for one in mock.requests) >= 3:
            held.pop().succeed()

    mock.handler = respond_when_all_have_arrived
    expect(await worker, status=0, output="ok\n")


async def test_a_forked_worker_inherits_the_view_and_polls_by_itself(t: Fixture) -> None:
    mock = await t.mock()
    mock.handler = lambda request: request.respond(200, page(sale("P", len(mock.requests))))
    worker = t.adapter.send("run_worker", "", {"program": "forking_worker.py", "url": mock.url})
    expect(await worker, status=0, output="ok\n")


async def test_every_address_of_a_name_is_tried(t: Fixture) -> None:
    mock, hosts = await t.mock(), t.folder / unique("hosts")
    mock.handler = Request.succeed
    port = int(mock.address.partition(":")[2])
    # The first address refuses connections. The second is silent, because its accept queue is full.
    refusing, silent = socket.socket(), socket.create_server(("127.0.0.3", port), backlog=0)
    t.sockets += [refusing, silent, socket.create_connection(silent.getsockname())]
    refusing.bind(("127.0.0.2", port))
    hosts.write_text("".join(f"127.0.0.{number} qiang_1.test\n" for number in (2, 3, 1)))
    adapter = await t.adapter.another(JDK_JAVA_OPTIONS=f"-Djdk.net.hosts.file={hosts}")
    try:
        c = await adapter.open([f"http://qiang_1.test:{port}"], timeout_ms=30_000, hedge_delay_ms=30_000)
        expect(await c.grab("o"), granted=True)
        assert mock.requests[0].headers["host"] == f"qiang_1.test:{port}"
        c = await adapter.open([f"http://unknown.test:{port}"], timeout_ms=1000)
        assert "unknown.test" in (await fails_unsent(lambda: c.grab("o")))["message"]
    finally:
        await adapter.stop()


async def test_a_call_from_another_event_loop_fails_before_it_sends_anything(t: Fixture) -> None:
    mock = await t.mock()
    mock.handler = Request.succeed
    c = await t.client(mock)
    await c.grab("o")
    assert "another event loop" in (await c("confirm_in_another_loop", "o").fails("other"))["message"]
    expect(await c("confirm", "o"), ok=True)
    assert len(mock.requests) == 2


async def test_a_client_starts_a_few_threads_and_leaves_none(t: Fixture) -> None:
    mock, adapter = await t.mock(), await t.adapter.another()
    try:
        before = set(await adapter.send("threads", "", {}))
        c = await adapter.open([mock.url], timeout_ms=30_000, hedge_delay_ms=10_000)
        count = await adapter.send("threads_started", "", {})
        for _ in range(40):
            grab = c.grab("o")
            (await mock.next()).succeed()
            await grab
        assert await adapter.send("threads_started", "", {}) - count < 12
        read = c("get_promotion", "P")
        await mock.next()
        await c("open_view", channel="web")
        await mock.next()
        await c("close")
        started = set(await adapter.send("threads", "", {})) - before
        assert not started, started
        await read.fails("unavailable")
    finally:
        await adapter.stop()


async def test_a_supplied_fetch_sends_the_requests(t: Fixture) -> None:
    frozen, mock = await t.mock(), await t.mock()
    frozen.ready, mock.handler = None, Request.succeed
    c = await t.client(t.dead_node(), frozen, mock, own_fetch=True, hedge_delay_ms=100)
    expect(await c.grab("o"), granted=True)
    expect(mock.requests[0].query, own="fetch")


async def test_probes_do_not_keep_a_process_alive(t: Fixture) -> None:
    # With a full accept queue, the kernel drops connection attempts, as if the machine had no power.
    listener = socket.create_server(("127.0.0.1", 0), backlog=0)
    t.sockets += [listener, socket.create_connection(listener.getsockname())]
    # The probes continue for a minute.
    await assert_exits(f"""
        const client = new Client(["http://127.0.0.1:{listener.getsockname()[1]}"], {{ timeoutMs: 500 }});
        await client.getPromotion("P").catch(() => {{}});
    """)


async def test_a_view_does_not_keep_a_process_alive(t: Fixture) -> None:
    healthy, silent = await t.mock(), await t.mock()
    healthy.handler = lambda request: request.respond(200, page())
    await assert_exits(f"""
        const open = (url) => new Client([url], {{ timeoutMs: 120_000 }}).salesView("web");
        open("{silent.url}");
        open("{t.dead_node()}");
        if (!(await open("{healthy.url}").waitUntilFresh(20_000))) process.exit(1);
    """)


async def assert_exits(statements: str) -> None:
    library = Path(__file__).parents[1] / "typescript/dist/src/index.js"
    program = f'import {{ Client }} from "{library.as_uri()}";{statements}'
    process = await asyncio.create_subprocess_exec("node", "--input-type=module", "--eval", program)
    try:
        assert await asyncio.wait_for(process.wait(), 30) == 0
    finally:
        if process.returncode is None:
            process.kill()
