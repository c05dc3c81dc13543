"""Combines concurrent grabs, settles, confirms and cancels into requests to `POST /v1/batch`."""

import asyncio
import functools
from collections import deque
from dataclasses import dataclass

from ._deadlines import Deadlines, Waiter
from ._encoding import REQUEST_BYTES_MAX
from ._reply import Call, Reply, Trace
from ._transport import Request, Transport

# While fewer batches are in flight, a call is sent at once.
BATCHES_FEW = 4
# Further batches start at this interval, which keeps a long link full and still lets calls share a batch.
BATCH_INTERVAL_S = 0.001
BATCHES_MAX = 64
BATCH_REQUESTS_MAX = 1024


@dataclass(slots=True, eq=False)
class _Entry:
    json: str
    call: Call
    reply: Waiter
    # The largest batch that this entry may start. It is halved when a whole batch is rejected.
    batch_size_max: int = BATCH_REQUESTS_MAX

    def deliver(self, reply: Reply) -> None:
        if not self.reply.done():
            self.reply.set_result(reply)


class Batcher:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._queue: deque[_Entry] = deque()
        self._senders: set[asyncio.Task[None]] = set()
        self._starting = False
        self._deadlines = Deadlines()
        self._timer: asyncio.TimerHandle | None = None
        self._next_at = 0.0

    @functools.cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        """A client has one loop, so the hot path need not look it up."""
        return asyncio.get_running_loop()

    async def send(self, json: str, call: Call) -> Reply:
        """Makes one attempt, and returns at the call's deadline at the latest."""
        health = self._transport.health
        if health.delays(call):
            await health.wait_for_probes(call)
        if health.refuses(call):
            return Reply.failure(health.refusal(), False)
        entry = _Entry(json, call, self._loop.create_future())
        self._queue.append(entry)
        self._start_sender()
        reply = await self._deadlines.wait(entry.reply, call.deadline)
        return reply or Reply.failure("no node responded", call.in_flight)

    def _start_sender(self) -> None:
        """The sender starts in the next iteration of the event loop, so the calls of one iteration share a batch."""
        if self._starting or not self._queue or len(self._senders) >= BATCHES_MAX:
            return
        if len(self._senders) < BATCHES_FEW or self._loop.time() >= self._next_at:
            self._starting = True
            sender = self._loop.create_task(self._send_next())
            self._senders.add(sender)
            sender.add_done_callback(self._sender_done)
        elif not self._timer:
            self._timer = self._loop.call_at(self._next_at, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._start_sender()

    def _sender_done(self, sender: asyncio.Task[None]) -> None:
        self._senders.discard(sender)
        self._start_sender()

    def _take(self, trace: Trace) -> list[_Entry]:
        batch: list[_Entry] = []
        size = 0
        now = self._loop.time()
        while self._queue:
            entry = self._queue[0]
            if not entry.reply.done() and now < entry.call.deadline:
                size += len(entry.json)
                if batch and (len(batch) >= batch[0].batch_size_max or size > REQUEST_BYTES_MAX):
                    break
                entry.call.in_flight = True
                entry.call.trace = trace
                batch.append(entry)
            self._queue.popleft()
        return batch

    async def _send_next(self) -> None:
        self._starting = False
        self._next_at = self._loop.time() + BATCH_INTERVAL_S
        trace = Trace()
        batch = self._take(trace)
        self._start_sender()
        if not batch:
            return
        body = '{"requests":[' + ",".join([entry.json for entry in batch]) + "]}"
        call = Call(max(entry.call.deadline for entry in batch), batch[0].call.traceparent)
        reply = await self._transport.exchange(Request("POST", "/v1/batch", body), call, trace)

        if len(batch) > 1 and reply.status in (400, 413):
            for entry in reversed(batch):
                entry.batch_size_max = (len(batch) + 1) // 2
                entry.call.in_flight = False
                entry.call.uncertain |= reply.uncertain
                self._queue.appendleft(entry)
        elif reply.is_success:
            self._deliver_results(batch, reply, trace)
        else:
            for entry in batch:
                entry.deliver(reply)

    def _deliver_results(self, batch: list[_Entry], reply: Reply, trace: Trace) -> None:
        results = reply.body.get("results")
        if not isinstance(results, list) or len(results) != len(batch):
            results = [None] * len(batch)
        for entry, json in zip(batch, results, strict=True):
            status = json.get("status") if isinstance(json, dict) else None
            result = Reply.of(status if isinstance(status, int) else 0, json)
            if status != 200 and trace.node and result.is_node_failure and not result.needs_upgrade:
                self._transport.health.failed(trace.node)
            result.uncertain |= reply.uncertain
            result.retry_after_s = reply.retry_after_s
            entry.deliver(result)
