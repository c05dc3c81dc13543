"""Limits the reads in flight, and lets identical availability reads share one request."""

import asyncio
import math
from collections import OrderedDict
from dataclasses import dataclass, field

from ._deadlines import Deadlines, Waiter
from ._http import HttpError
from ._reply import Call, Reply, Trace
from ._transport import Request, Transport

# Each read in flight needs a connection, and page reads may leave that many open to each node.
PAGE_READS_MAX = 16
LEADER_READS_MAX = 32


@dataclass(slots=True, eq=False)
class _Flight:
    """One request. It has no deadline of its own, and ends when its last caller has left."""

    request: Request
    token: str
    call: Call
    # An ordered set.
    waiters: dict[Waiter, None] = field(default_factory=dict)
    task: asyncio.Task[None] | None = None
    # A request that has been silent for the hedge delay may be stuck, so later calls do not join it.
    joinable_until: float = math.inf


class Reads:
    def __init__(self, transport: Transport, limit: int) -> None:
        self._limit = limit
        self._transport = transport
        self._deadlines = Deadlines()
        self._shared: dict[tuple[str, str], _Flight] = {}
        self._queue: OrderedDict[_Flight, None] = OrderedDict()
        self._running: set[_Flight] = set()

    async def send(self, request: Request, call: Call) -> Reply:
        """Makes one attempt, and returns at the call's deadline at the latest."""
        loop = asyncio.get_running_loop()
        try:
            token = self._transport.http.token()
        except HttpError as error:
            return Reply.failure(str(error), False)
        flight = self._shared.get((token, request.path))
        if not flight or flight.joinable_until < loop.time():
            flight = _Flight(request, token, Call(math.inf, call.traceparent))
            if request.any_node:
                self._shared[token, request.path] = flight
            self._queue[flight] = None
            self._start_next(loop)
        waiter: Waiter = loop.create_future()
        flight.waiters[waiter] = None
        reply = None
        try:
            reply = await self._deadlines.wait(waiter, call.deadline)
            return reply or Reply.failure("no node responded", flight.task is not None)
        finally:
            call.trace = flight.call.trace or call.trace
            if not reply:
                self._leave(flight, waiter)

    def _start_next(self, loop: asyncio.AbstractEventLoop) -> None:
        if self._queue and len(self._running) < self._limit:
            flight, _ = self._queue.popitem(last=False)
            self._running.add(flight)
            flight.task = loop.create_task(self._fly(flight, loop))

    async def _fly(self, flight: _Flight, loop: asyncio.AbstractEventLoop) -> None:
        flight.joinable_until = loop.time() + self._transport.hedge_delay_s
        reply = await self._transport.exchange(flight.request, flight.call, Trace(), flight.token)
        self._end(flight, loop)
        for waiter in flight.waiters:
            if not waiter.done():
                waiter.set_result(reply)

    def _leave(self, flight: _Flight, waiter: Waiter) -> None:
        del flight.waiters[waiter]
        if flight.waiters:
            return
        self._end(flight, waiter.get_loop())
        trace = flight.call.trace
        if flight.task and flight.task.cancel() and not waiter.cancelled() and trace and trace.node:
            self._transport.health.failed(trace.node)

    def _end(self, flight: _Flight, loop: asyncio.AbstractEventLoop) -> None:
        key = flight.token, flight.request.path
        if self._shared.get(key) is flight:
            del self._shared[key]
        self._queue.pop(flight, None)
        self._running.discard(flight)
        self._start_next(loop)
