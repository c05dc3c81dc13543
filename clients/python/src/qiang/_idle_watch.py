"""Schedules the health checks of an idle client, so that it knows of an outage before its next grab."""

import asyncio
from collections.abc import Callable
from time import monotonic

# A client is idle after this long without a request. This is also the interval between its checks.
IDLE_S = 2.0
# The checks stop after this long without a request, because the client may never be closed.
WATCH_S = 60.0


class IdleWatch:
    def __init__(self, check: Callable[[], None]) -> None:
        self._check = check
        self._created_at = self._used_at = monotonic()
        self._timer: asyncio.TimerHandle | None = None

    def backdate(self, created_at: float) -> None:
        """The blocking client creates its parts only at its first call."""
        self._created_at = self._used_at = created_at

    def record_request(self) -> None:
        self._used_at = monotonic()
        # A program may create a client for each call. Checks would keep the connections of all those clients open.
        if not self._timer and self._used_at - self._created_at >= IDLE_S:
            self._schedule()

    def is_stale(self) -> bool:
        """Whether the client is idle without checks, and so may have missed an outage."""
        return not self._timer and monotonic() - self._used_at >= IDLE_S

    def close(self) -> None:
        if self._timer:
            self._timer.cancel()

    def _schedule(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(IDLE_S, self._on_timer)

    def _on_timer(self) -> None:
        idle_s = monotonic() - self._used_at
        if idle_s > WATCH_S:
            self._timer = None
            return
        if idle_s >= IDLE_S:
            self._check()
        self._schedule()
