"""Runs the calls on one order id one after another, in the order in which they were started."""

import asyncio
from collections import deque


class OrderQueues:
    def __init__(self) -> None:
        # An order has a key while a call on it runs. The value has the calls that wait, if there are any.
        self._waiting: dict[str, deque[asyncio.Future[None]] | None] = {}
        self._drained = asyncio.Event()

    def try_enter(self, order_id: str) -> bool:
        if order_id in self._waiting:
            return False
        self._waiting[order_id] = None
        return True

    async def enter(self, order_id: str, deadline: float) -> None:
        """Raises TimeoutError at the deadline. Unless it raises, the caller must call `leave`."""
        if self.try_enter(order_id):
            return
        turn = asyncio.get_running_loop().create_future()
        waiting = self._waiting[order_id] = self._waiting[order_id] or deque()
        waiting.append(turn)
        try:
            async with asyncio.timeout_at(deadline):
                await turn
        except BaseException:
            if not turn.cancel() and not turn.cancelled():
                self.leave(order_id)
            raise

    def leave(self, order_id: str) -> None:
        waiting = self._waiting[order_id]
        while waiting:
            turn = waiting.popleft()
            if not turn.done():
                turn.set_result(None)
                return
        del self._waiting[order_id]
        if not self._waiting:
            self._drained.set()

    async def drained(self) -> None:
        while self._waiting:
            self._drained.clear()
            await self._drained.wait()
