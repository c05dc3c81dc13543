"""Repeats an attempt until its reply is a success or a final rejection."""

import asyncio
import logging
import random
import time
from collections.abc import Awaitable, Callable
from typing import Literal, NoReturn

from ._errors import ApiError, OutcomeUnknownError, UnavailableError
from ._reply import Call, Reply, Trace
from ._results import Attempt
from ._transport import Request, Transport
from ._types import Problem

BACKOFF_FIRST_S = 0.02
BACKOFF_MAX_S = 0.5
# The wait after a 429 without `Retry-After`. The results of a batch have no headers.
OVERLOADED_S = 1.0

# A read changes nothing. An idempotent write can be repeated. Other writes are retried only if nothing was done.
Effect = Literal["read", "idempotent", "once"]

_log = logging.getLogger("qiang")


class Retrier:
    def __init__(self, transport: Transport, on_attempt: Callable[[Attempt], object] | None) -> None:
        self._transport = transport
        self._on_attempt = on_attempt

    async def run(
        self, operation: str | Request, call: Call, effect: Effect, attempt: Callable[[], Awaitable[Reply]]
    ) -> Reply:
        attempts, earlier = 0, None
        while True:
            reply = await (
                self._observed(operation, call, attempt, self._on_attempt) if self._on_attempt else attempt()
            )
            attempts += 1
            call.in_flight = False
            call.uncertain |= reply.uncertain and effect != "read"
            if reply.is_success:
                if effect != "read":
                    self._transport.health.reset()
                return reply
            reply.body["request_id"] = call.request_id
            # A rejected token, or a gateway's rejection, says nothing about an earlier attempt.
            inconclusive = call.uncertain and reply.is_inconclusive
            if not (inconclusive or reply.is_retryable):
                return reply

            delay_s = _backoff_s(reply, attempts, len(self._transport.nodes.all))
            forbidden = inconclusive or self._transport.closed or (call.uncertain and effect == "once")
            remaining_s = call.deadline - asyncio.get_running_loop().time()
            if forbidden or call.refused or delay_s >= remaining_s:
                # An attempt that the deadline has cut off does not show why the call failed.
                _give_up(call, reply, earlier if remaining_s <= 0 and not reply.status else None)
            earlier = reply
            await self._transport.pause(delay_s)

    @staticmethod
    async def _observed(
        operation: str | Request, call: Call, attempt: Callable[[], Awaitable[Reply]], hook: Callable[[Attempt], object]
    ) -> Reply:
        started_at, earlier = time.monotonic(), call.trace
        reply = None
        try:
            return (reply := await attempt())
        finally:
            trace = call.trace if call.trace and call.trace is not earlier else Trace()
            reply = reply or Reply.failure("the call was cancelled", trace.node is not None)
            node, duration_s = trace.node.url if trace.node else None, time.monotonic() - started_at
            code = "" if reply.is_success else reply.body["code"]
            name = operation if isinstance(operation, str) else operation.route
            try:
                hook(Attempt(name, node, trace.request_id, duration_s, reply.outcome, reply.status, code))
            except Exception:
                _log.exception("on_attempt failed")


def _give_up(call: Call, reply: Reply, earlier: Reply | None) -> NoReturn:
    problem = Problem.from_json(reply.status, reply.body)
    cause = ApiError(problem) if problem.status else None
    last = f"{problem}, after {Problem.from_json(earlier.status, earlier.body)}" if earlier else str(problem)
    if call.uncertain:
        message = f"the request may or may not have taken effect: {last}"
        raise OutcomeUnknownError(message, request_id=call.request_id) from cause
    raise UnavailableError(f"the request was not executed: {last}", request_id=call.request_id) from cause


def _backoff_s(reply: Reply, attempts: int, node_count: int) -> float:
    backoff = min(BACKOFF_FIRST_S * (1 << min(attempts - 1, 16)), BACKOFF_MAX_S) * random.uniform(0.5, 1)
    if reply.status == 429:
        return backoff + (OVERLOADED_S if reply.retry_after_s is None else reply.retry_after_s)
    # The `Retry-After` of a 503 concerns one node, so the other nodes are tried first.
    return backoff + ((reply.retry_after_s or 0) if attempts >= node_count else 0)
