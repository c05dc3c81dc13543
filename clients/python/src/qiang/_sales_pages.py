"""Reads the pages of all current sales. A page that has not changed is not sent again."""

import asyncio
from dataclasses import dataclass, replace
from datetime import datetime
from time import monotonic

from ._encoding import query
from ._errors import ApiError, QiangError, UnavailableError
from ._nodes import Node
from ._reply import Call, Reply, Trace
from ._retry import Retrier
from ._transport import Request, Transport
from ._types import Availability, Problem


@dataclass(frozen=True, slots=True)
class Page:
    sales: tuple[Availability, ...]
    next: str | None
    is_stale: bool
    etag: str | None
    # The server's Unix time minus the monotonic clock.
    clock_offset_s: float


class SalesPages:
    def __init__(self, transport: Transport, retrier: Retrier, timeout_s: float, channel: str) -> None:
        self._transport = transport
        self._retrier = retrier
        self._timeout_s = timeout_s
        self._channel = channel

    async def read(self, after: str | None, known: Page | None) -> Page:
        """The page is stale, or rejected, only if no other node does better."""
        path = "/v1/availability/list?" + query(all="true", current="true", channel=self._channel, after=after)
        call = Call(asyncio.get_running_loop().time() + self._timeout_s)
        request = Request("GET", path, any_node=True, etag=known.etag if known else None)
        tried: set[Node | None] = set()
        for _ in self._transport.nodes.all:
            reply = await self._retrier.run(
                request, call, "read", lambda: self._transport.exchange(request, call, Trace())
            )
            result, node = _page(reply, known), call.trace.node if call.trace else None
            if isinstance(result, Page):
                if not result.is_stale:
                    break
                if node:
                    # The node may be cut off from a cluster that still sells.
                    self._transport.health.failed(node)
            tried.add(node)
            request.node = next((other for other in self._transport.nodes.healthy() if other not in tried), None)
            if not request.node:
                break
        if isinstance(result, QiangError):
            raise result
        return result


def _page(reply: Reply, known: Page | None) -> Page | QiangError:
    if not reply.is_success:
        return ApiError(Problem.from_json(reply.status, reply.body))
    try:
        if known and reply.is_unchanged:
            return replace(known, clock_offset_s=_offset_s(reply.server_time)) if reply.server_time else known
        offset_s = _offset_s(reply.body["server_time"])
        sales = tuple(map(Availability.from_json, reply.body["promotions"]))
        return Page(sales, reply.body["next"], reply.body["stale"], reply.etag, offset_s)
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        return UnavailableError(f"the list of sales is malformed: {error!r}")


def _offset_s(server_time: str) -> float:
    return datetime.fromisoformat(server_time).timestamp() - monotonic()
