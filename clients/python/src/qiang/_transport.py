"""Sends one request, and a copy to another node if the first node is silent and fails a health check."""

import asyncio
import contextlib
import json
import re
from dataclasses import dataclass
from ssl import SSLContext
from typing import Any

import aiohttp
from yarl import URL

from ._nodes import Node, Nodes
from ._reply import Call, Reply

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


class Transport:
    def __init__(self, nodes: Nodes, hedge_delay_s: float, token: str | None, ssl: SSLContext | None) -> None:
        self.nodes = nodes
        self._closed = asyncio.Event()
        self._hedge_delay_s = hedge_delay_s
        self._ssl = ssl
        self._session: aiohttp.ClientSession | None = None
        self._headers = {"content-type": "application/json"}
        if token is not None:
            if not re.fullmatch("[!-~]+", token):
                raise ValueError("the token must be printable ASCII without whitespace")
            self._headers["authorization"] = f"Bearer {token}"

    @property
    def closed(self) -> bool:
        return self._closed.is_set()

    async def pause(self, delay_s: float) -> None:
        """Returns early if the client is closed."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(delay_s):
                await self._closed.wait()

    async def exchange(self, request: Request, call: Call) -> Reply:
        """Returns the first reply, at the call's deadline at the latest."""
        now = asyncio.get_running_loop().time
        if self.closed or now() >= call.deadline:
            return Reply.failure("the client is closed" if self.closed else "the request was not sent", False)
        copies: list[asyncio.Task[Reply]] = []
        watchdog: asyncio.Task[None] | None = None
        try:
            while now() < call.deadline:
                if len(copies) < (1 if request.once else COPIES_MAX):
                    node = self.nodes.pick(request.node)
                    copies.append(asyncio.create_task(self._send(node, request)))
                    watchdog = asyncio.create_task(self._until_silent(node, request.wait_s))
                tasks: list[asyncio.Task[Any]] = [*copies, watchdog] if watchdog and not watchdog.done() else [*copies]
                await asyncio.wait(tasks, timeout=call.deadline - now(), return_when=asyncio.FIRST_COMPLETED)
                for copy in copies:
                    if copy.done():
                        reply = copy.result()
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
        self, node: Node, method: str, path: str, body: str | None
    ) -> tuple[aiohttp.ClientResponse, bytes]:
        if self.closed:
            raise aiohttp.ClientError("the client is closed")
        if not self._session:
            connector = aiohttp.TCPConnector(limit=0, keepalive_timeout=IDLE_TIMEOUT_S, ssl=self._ssl or True)
            no_timeout = aiohttp.ClientTimeout()
            self._session = aiohttp.ClientSession(connector=connector, headers=self._headers, timeout=no_timeout)
            # aiohttp would repeat a DELETE whose connection broke, and hide that the first attempt may have taken
            # effect. It has no public setting for this.
            self._session._retry_connection = False
        url = URL(node.url + path, encoded=True)
        async with self._session.request(method, url, data=body, allow_redirects=False) as response:
            return response, await response.read()

    async def _send(self, node: Node, request: Request) -> Reply:
        leader = ""
        try:
            response, content = await self._fetch(node, request.method, request.path, request.body)
        except (aiohttp.ClientError, OSError) as error:
            not_sent = isinstance(error, aiohttp.ClientConnectorError)
            reply = Reply.failure(f"{node.url}: {type(error).__name__}: {error}", not not_sent)
        else:
            reply = Reply.of(response.status, _parse_json(content))
            if re.fullmatch("[0-9]{1,9}", retry_after := response.headers.get("retry-after", "")):
                reply.retry_after_s = float(retry_after)
            leader = response.headers.get("qiang-leader", "")
        if reply.is_node_failure:
            self.nodes.failed(node)
        else:
            self.nodes.responded(node, leader)
        reply.node = node
        return reply

    async def _until_silent(self, node: Node, wait_s: float) -> None:
        """Returns when the node fails a health check, or when the request has stalled."""
        now = asyncio.get_running_loop().time
        stalled_at = now() + wait_s + STALL_DELAYS * self._hedge_delay_s
        while now() < stalled_at:
            await asyncio.sleep(max(self._hedge_delay_s, LONG_POLL_CHECK_S if wait_s else 0))
            try:
                async with asyncio.timeout(self._hedge_delay_s):
                    response, _ = await self._fetch(node, "GET", "/readyz", None)
            except (aiohttp.ClientError, OSError):
                return
            if response.status >= 500:
                return


def _parse_json(content: bytes) -> object:
    try:
        return json.loads(content)
    except ValueError:
        return None
