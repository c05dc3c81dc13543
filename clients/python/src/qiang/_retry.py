"""Repeats an attempt until its reply is a success or a final rejection."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Literal

from ._errors import ApiError, OutcomeUnknownError, UnavailableError
from ._reply import Call, Reply
from ._transport import Transport
from ._types import Problem

BACKOFF_FIRST_S = 0.02
BACKOFF_MAX_S = 0.5
# The wait after a 429 without `Retry-After`. The results of a batch have no headers.
OVERLOADED_S = 1.0

# A read changes nothing. An idempotent write can be repeated. Other writes are retried only if nothing was done.
Effect = Literal["read", "idempotent", "once"]


async def retry(transport: Transport, call: Call, effect: Effect, attempt: Callable[[], Awaitable[Reply]]) -> Reply:
    attempts = 0
    while True:
        reply = await attempt()
        attempts += 1
        call.in_flight = False
        call.uncertain |= reply.uncertain and effect != "read"
        # A rejected token, or a gateway's rejection, says nothing about an earlier attempt.
        inconclusive = call.uncertain and reply.is_inconclusive
        if reply.status == 200 or not (inconclusive or reply.is_retryable):
            return reply

        delay_s = _backoff_s(reply, attempts, len(transport.nodes.all))
        forbidden = inconclusive or transport.closed or (call.uncertain and effect == "once")
        if forbidden or asyncio.get_running_loop().time() + delay_s >= call.deadline:
            problem = Problem.from_json(reply.status, reply.body)
            cause = ApiError(problem) if reply.status else None
            if call.uncertain:
                raise OutcomeUnknownError(f"the request may or may not have taken effect: {problem}") from cause
            raise UnavailableError(f"the request was not executed: {problem}") from cause
        await transport.pause(delay_s)


def _backoff_s(reply: Reply, attempts: int, node_count: int) -> float:
    backoff = min(BACKOFF_FIRST_S * (1 << min(attempts - 1, 16)), BACKOFF_MAX_S) * random.uniform(0.5, 1)
    if reply.status == 429:
        return backoff + (OVERLOADED_S if reply.retry_after_s is None else reply.retry_after_s)
    # The `Retry-After` of a 503 concerns one node, so the other nodes are tried first.
    return backoff + ((reply.retry_after_s or 0) if attempts >= node_count else 0)
