"""Ends the waits of queued calls at their deadlines, without a timer for each call."""

import asyncio

from ._reply import Reply

# One timer serves all deadlines that fall into the same interval of this length.
TIMER_RESOLUTION_S = 0.01

Waiter = asyncio.Future[Reply | None]


class Deadlines:
    def __init__(self) -> None:
        self._expiring: dict[int, set[Waiter]] = {}

    async def wait(self, waiter: Waiter, deadline: float) -> Reply | None:
        """Gives the waiter the result None at the deadline."""
        tick = int(deadline / TIMER_RESOLUTION_S) + 1
        expiring = self._expiring.get(tick)
        if expiring is None:
            expiring = self._expiring[tick] = set()
            waiter.get_loop().call_at(tick * TIMER_RESOLUTION_S, self._expire, tick)
        expiring.add(waiter)
        try:
            return await waiter
        finally:
            expiring.discard(waiter)

    def _expire(self, tick: int) -> None:
        for waiter in self._expiring.pop(tick):
            if not waiter.done():
                waiter.set_result(None)
