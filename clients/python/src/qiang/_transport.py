"""Sends one request, and a copy to another node if the first node is silent and fails a health check."""

import asyncio
import contextlib
import json
import re
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from ssl import SSLContext
from types import SimpleNamespace
from typing import Any

import aiohttp
from yarl import URL

from ._nodes import Node, Nodes
from ._reply import Call, Reply, Trace

USER_AGENT = "qiang-python/0.3.0"

# The most copies of one request that are in flight at a time.
COPIES_MAX = 3
# After this many hedge delays, the connection counts as lost even though its node is ready.
STALL_DELAYS = 10
# The shortest interval between health checks during a long poll.
LONG_POLL_CHECK_S = 1.0
# Below the node's idle timeout of 10 s.
IDLE_TIMEOUT_S = 5.0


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
    # Every node answers it from its own replica, so such requests are spread over the nodes.
    any_node: bool = False

    @property
    def route(self) -> str:
        """The method and the path, without ids."""
        return self.method + " " + re.sub("^(/v1/[^/]+/)[^/]+", r"\1{id}", self.path.partition("?")[0])


@dataclass(slots=True)
class _Progress:
    """Whether any part of a request has been sent."""

    sent: bool = False


async def _on_headers_sent(_: aiohttp.ClientSession, context: SimpleNamespace, __: object) -> None:
    """aiohttp repeats a DELETE whose connection broke, which would hide that the first copy may have taken effect."""
    if context.trace_request_ctx.sent:
        raise aiohttp.ClientError("the connection was lost")
    context.trace_request_ctx.sent = True


def _authorization(token: str) -> str:
    if not re.fullmatch("[!-~]+", token):
        raise ValueError("the token must be printable ASCII without whitespace")
    return f"Bearer {token}"


class Transport:
    def __init__(
        self, nodes: Nodes, hedge_delay_s: float, token: str | Callable[[], str] | None, ssl: SSLContext | None
    ) -> None:
        self.nodes = nodes
        self._closed = asyncio.Event()
        self._hedge_delay_s = hedge_delay_s
        self._ssl = ssl
        self._session: aiohttp.ClientSession | None = None
        self._token = token
        if isinstance(token, str):
            _authorization(token)

    @property
    def closed(self) -> bool:
        return self._closed.is_set()

    async def pause(self, delay_s: float) -> None:
        """Returns early if the client is closed."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(delay_s):
                await self._closed.wait()

    async def exchange(self, request: Request, call: Call, trace: Trace) -> Reply:
        """Returns the first reply, at the call's deadline at the latest. Fills in `trace`."""
        now = asyncio.get_running_loop().time
        if self.closed or now() >= call.deadline:
            return Reply.failure("the client is closed" if self.closed else "the request was not sent", False)
        headers = {"content-type": request.content_type, "x-request-id": secrets.token_hex(16)}
        if call.traceparent:
            headers["traceparent"] = call.traceparent
        try:
            if self._token is not None:
                headers["authorization"] = _authorization(self._token() if callable(self._token) else self._token)
        except Exception as error:
            return Reply.failure(f"the token callback failed: {error!r}", False)
        call.trace, trace.request_id = trace, headers["x-request-id"]
        copies: list[asyncio.Task[tuple[Reply, Trace]]] = []
        watchdog: asyncio.Task[None] | None = None
        try:
            while now() < call.deadline:
                if len(copies) < (1 if request.once else COPIES_MAX):
                    trace.node = node = self.nodes.pick_any() if request.any_node else self.nodes.pick(request.node)
                    copies.append(asyncio.create_task(self._send(node, request, headers)))
                    watchdog = asyncio.create_task(self._until_silent(node, request.wait_s, headers))
                tasks: list[asyncio.Task[Any]] = [*copies, watchdog] if watchdog and not watchdog.done() else [*copies]
                await asyncio.wait(tasks, timeout=call.deadline - now(), return_when=asyncio.FIRST_COMPLETED)
                for copy in copies:
                    if copy.done():
                        reply, origin = copy.result()
                        trace.node, trace.request_id = origin.node, origin.request_id
                        reply.uncertain |= len(copies) > 1
                        return reply
                self.nodes.failed(node)
            return Reply.failure("no node responded", bool(copies))
        finally:
            for task in (*copies, watchdog):
                if task:
                    task.cancel()

    async def close(self) -> None:
        self._closed.set()
        if self._session:
            await self._session.close()

    async def _fetch(
        self, node: Node, request: Request, headers: dict[str, str], progress: _Progress
    ) -> tuple[aiohttp.ClientResponse, bytes]:
        if self.closed:
            raise aiohttp.ClientError("the client is closed")
        if not self._session:
            connector = aiohttp.TCPConnector(limit=0, keepalive_timeout=IDLE_TIMEOUT_S, ssl=self._ssl or True)
            tracing = aiohttp.TraceConfig()
            tracing.on_request_headers_sent.append(_on_headers_sent)
            self._session = aiohttp.ClientSession(
                connector=connector,
                headers={"user-agent": USER_AGENT},
                timeout=aiohttp.ClientTimeout(),
                trace_configs=[tracing],
            )
        url = URL(node.url + request.path, encoded=True)
        try:
            async with self._session.request(
                request.method,
                url,
                data=request.body,
                headers=headers,
                allow_redirects=False,
                trace_request_ctx=progress,
            ) as response:
                return response, await response.read()
        except Exception as error:
            # aiohttp 3.11 tries to reconnect through the closed session, and fails with an AttributeError.
            if self.closed:
                raise aiohttp.ClientError("the client is closed") from error
            raise

    async def _send(self, node: Node, request: Request, headers: dict[str, str]) -> tuple[Reply, Trace]:
        leader, request_id, progress = "", headers["x-request-id"], _Progress()
        try:
            response, content = await self._fetch(node, request, headers, progress)
        except (aiohttp.ClientError, OSError) as error:
            not_sent = isinstance(error, aiohttp.ClientConnectorError) and not progress.sent
            reply = Reply.failure(f"{node.url}: {type(error).__name__}: {error}", not not_sent)
        else:
            reply = Reply.of(response.status, _parse_json(content))
            if re.fullmatch("[0-9]{1,9}", retry_after := response.headers.get("retry-after", "")):
                reply.retry_after_s = float(retry_after)
            leader = response.headers.get("qiang-leader", "")
            # A gateway may have replaced the id.
            request_id = response.headers.get("x-request-id", request_id)
        if reply.is_node_failure:
            self.nodes.failed(node)
        elif request.any_node:
            self.nodes.served(node)
        else:
            self.nodes.responded(node, leader)
        return reply, Trace(request_id, node)

    async def _until_silent(self, node: Node, wait_s: float, headers: dict[str, str]) -> None:
        """Returns when the node fails a health check, or when the request has stalled."""
        now = asyncio.get_running_loop().time
        stalled_at = now() + wait_s + STALL_DELAYS * self._hedge_delay_s
        while now() < stalled_at:
            await asyncio.sleep(max(self._hedge_delay_s, LONG_POLL_CHECK_S if wait_s else 0))
            try:
                async with asyncio.timeout(self._hedge_delay_s):
                    response, _ = await self._fetch(node, Request("GET", "/readyz"), headers, _Progress())
            except (aiohttp.ClientError, OSError):
                return
            if response.status >= 500:
                return


def _parse_json(content: bytes) -> object:
    try:
        return json.loads(content)
    except ValueError:
        return None
