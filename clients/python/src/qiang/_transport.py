"""Sends one request, and a copy to another node if the first node is silent and fails a health check."""

import asyncio
import contextlib
import re
from dataclasses import dataclass
from time import monotonic

from ._health import Health
from ._http import Http, HttpError, new_headers
from ._nodes import Node, Nodes
from ._reply import Call, Reply, Trace

# The most copies of one request that are in flight at a time.
COPIES_MAX = 3
# After this many hedge delays, the connection counts as lost even though its node is ready.
STALL_DELAYS = 10
# The shortest interval between health checks during a long poll.
LONG_POLL_CHECK_S = 1.0


@dataclass(slots=True)
class Request:
    method: str
    # Already percent-encoded.
    path: str
    body: str | None = None
    # A second or late copy of the request would do harm.
    once: bool = False
    # How long the node may hold the request, for a long poll.
    wait_s: float = 0.0
    # Use this node unless it fails.
    node: Node | None = None
    content_type: str = "application/json"
    # Every node answers it from its own replica, so it goes to a near node, and calls may share it.
    any_node: bool = False
    # The node sends no body if it still has this tag. Such a request must not be shared.
    etag: str | None = None

    @property
    def route(self) -> str:
        """The method and the path, without ids."""
        return self.method + " " + re.sub("^(/v1/[^/]+/)[^/]+", r"\1{id}", self.path.partition("?")[0])


class Transport:
    def __init__(self, nodes: Nodes, http: Http, hedge_delay_s: float) -> None:
        self.nodes = nodes
        self.http = http
        self.hedge_delay_s = hedge_delay_s
        self.health = Health(nodes, http, hedge_delay_s)
        self._closed = asyncio.Event()

    @property
    def closed(self) -> bool:
        return self._closed.is_set()

    async def pause(self, delay_s: float) -> None:
        """Returns early if the client is closed."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(delay_s):
                await self._closed.wait()

    async def exchange(self, request: Request, call: Call, trace: Trace, token: str | None = None) -> Reply:
        """Returns the first reply, at the call's deadline at the latest. Fills in `trace`."""
        loop = asyncio.get_running_loop()
        if self.closed or loop.time() >= call.deadline:
            return Reply.failure("the client is closed" if self.closed else "the request was not sent", False)
        try:
            headers = new_headers(self.http.token() if token is None else token, call.traceparent)
        except HttpError as error:
            return Reply.failure(str(error), False)
        if request.method != "GET":
            headers["content-type"] = request.content_type
        if request.etag:
            headers["if-none-match"] = request.etag
        call.trace, trace.request_id = trace, headers["x-request-id"]
        self.health.begin_request()
        exchange = _Exchange(self, request, headers, trace, loop, call.deadline)
        try:
            return await exchange.first
        finally:
            exchange.stop()

    async def close(self) -> None:
        self._closed.set()
        await self.http.close()
        await self.health.close()


class _Exchange:
    """The copies of one request. A request that gets a response within the hedge delay costs one task and one timer."""

    def __init__(
        self,
        transport: Transport,
        request: Request,
        headers: dict[str, str],
        trace: Trace,
        loop: asyncio.AbstractEventLoop,
        deadline: float,
    ) -> None:
        self._transport = transport
        self._request = request
        self._headers = headers
        self._trace = trace
        self._loop = loop
        self._interval_s = max(transport.hedge_delay_s, LONG_POLL_CHECK_S if request.wait_s else 0)
        self._copies: list[asyncio.Task[None]] = []
        self._watchdog: asyncio.Task[None] | None = None
        self.first: asyncio.Future[Reply] = loop.create_future()
        self._send_copy()
        self._timer = loop.call_at(min(deadline, loop.time() + self._interval_s), self._on_silence, deadline)

    def stop(self) -> None:
        self._timer.cancel()
        for task in (*self._copies, self._watchdog):
            if task:
                task.cancel()

    def _send_copy(self) -> None:
        nodes, request = self._transport.nodes, self._request
        is_free = request.any_node and not request.node
        self._trace.node = self._node = nodes.pick_near() if is_free else nodes.pick(request.node)
        self._stalled_at = monotonic() + request.wait_s + STALL_DELAYS * self._transport.hedge_delay_s
        self._copies.append(self._loop.create_task(self._send(self._node)))

    async def _send(self, node: Node) -> None:
        transport, request, started_at = self._transport, self._request, monotonic()
        leader, request_id = "", self._headers["x-request-id"]
        try:
            response = await transport.http.fetch(request.method, node.url + request.path, self._headers, request.body)
        except HttpError as error:
            reply = Reply.failure(f"{node.url}: {error}", error.sent)
        else:
            is_unchanged = response.status == 304 and request.etag
            reply = Reply(304, {}, is_unchanged=True) if is_unchanged else Reply.of(response.status, response.json)
            if request.any_node:
                reply.etag, reply.server_time = response.headers.get("etag"), response.headers.get("qiang-server-time")
            if (retry_after := response.headers.get("retry-after")) and re.fullmatch("[0-9]{1,9}", retry_after):
                reply.retry_after_s = float(retry_after)
            leader = response.headers.get("qiang-leader", "")
            # A gateway may have replaced the id.
            request_id = response.headers.get("x-request-id", request_id)
        if self.first.done():
            return
        if reply.is_node_failure:
            transport.health.failed(node)
        elif request.any_node:
            transport.nodes.served(node, monotonic() - started_at)
        else:
            transport.nodes.responded(node, leader)
        self._trace.node, self._trace.request_id = node, request_id
        reply.uncertain |= len(self._copies) > 1
        self.first.set_result(reply)

    def _on_silence(self, deadline: float) -> None:
        if self._loop.time() < deadline:
            self._watchdog = self._watchdog or self._loop.create_task(self._hedge())
            self._timer = self._loop.call_at(deadline, self._on_silence, deadline)
        elif not self.first.done():
            self._transport.health.failed(self._node)
            self.first.set_result(Reply.failure("no node responded", True))

    async def _hedge(self) -> None:
        """Sends a copy whenever the latest node fails a health check, or its copy has stalled."""
        health = self._transport.health
        while True:
            is_ready = await health.is_ready(self._node)
            if self.first.done():
                return
            if not is_ready or monotonic() >= self._stalled_at:
                health.failed(self._node)
                if self._request.once or len(self._copies) == COPIES_MAX:
                    return
                self._send_copy()
            await asyncio.sleep(self._interval_s)
