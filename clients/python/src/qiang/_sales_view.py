"""The current sales in memory. One task replaces the snapshot as a whole, so any thread may read it without a lock."""

import asyncio
import logging
import math
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from time import monotonic

from ._errors import QiangError, UnavailableError
from ._sales_pages import Page, SalesPages
from ._types import Availability

# The pause between two polls. It is up to half of this shorter or longer, so that a poll meets the start of a sale.
POLL_INTERVAL_S = 1.0
# Without a successful poll for this long, nothing can be bought. It allows for a failover during a poll.
FRESH_S = 5.0
WAIT_STEP_S = 0.01
CURRENCY = re.compile("[A-Z]{3}")

_log = logging.getLogger("qiang")


@dataclass(frozen=True, slots=True)
class Snapshot:
    # The server's Unix time minus the monotonic clock.
    clock_offset_s: float
    # By the value of `after` that reads them.
    pages: dict[str | None, Page] = field(default_factory=dict)
    by_sku: dict[str, list[Availability]] = field(default_factory=dict)
    next_start: float = math.inf
    fresh_until: float = -math.inf
    error: QiangError | None = None


class BaseSalesView:
    """The reads that both views share. None of them waits for qiang or raises an error."""

    def __init__(self) -> None:
        self._snapshot = Snapshot(time.time() - monotonic())
        self._closed = False
        self._logged: set[str] = set()

    def _current(self) -> Snapshot:
        return self._snapshot

    @property
    def loaded(self) -> bool:
        """False until the first load. The view is empty until then, whatever is on sale."""
        return bool(self._current().pages)

    @property
    def stale(self) -> bool:
        """True before the first load, in an outage and after `close`. Nothing is buyable then."""
        return self._is_stale(self._current())

    @property
    def error(self) -> QiangError | None:
        """Why the last poll failed. None if it succeeded, or if none has ended yet."""
        return self._current().error

    @property
    def server_time(self) -> datetime:
        """The time on qiang's clock, for countdowns. Before the first load, it is this machine's."""
        return datetime.fromtimestamp(monotonic() + self._current().clock_offset_s, UTC)

    def sales(self, sku_id: str) -> tuple[Availability, ...]:
        """The running and the next sales of a SKU, by start time."""
        if not isinstance(sku_id, str):
            self._log_once("cannot find a sale, because the SKU is not a string: %r", sku_id)
        snapshot = self._current()
        now = monotonic() + snapshot.clock_offset_s
        current = [it for it in snapshot.by_sku.get(sku_id, ()) if not it.ends_at or now < it.ends_at.timestamp()]
        return tuple(map(_marked_stale, current) if self._is_stale(snapshot) else current)

    def best_offer(self, sku_id: str, currency: str) -> Availability | None:
        """The sale with the lowest price that applies now, or None for the usual price. A pending draw comes last."""
        if not (isinstance(currency, str) and CURRENCY.fullmatch(currency)):
            message = "cannot find an offer, because the currency is not three capital letters such as USD: %r"
            self._log_once(message, currency)
        offers = [it for it in self.sales(sku_id) if it.price_state == "promotion" and it.currency == currency]
        return min(offers, key=lambda it: (it.reason == "draw_pending", it.current_price_cents), default=None)

    def _log_once(self, message: str, argument: object) -> None:
        """A shop repeats a wrong argument on every page."""
        if message not in self._logged:
            self._logged.add(message)
            _log.warning(message, argument)

    def _is_stale(self, snapshot: Snapshot) -> bool:
        return self._closed or monotonic() >= snapshot.fresh_until

    async def _poll(self, source: SalesPages) -> None:
        while not self._closed:
            last = self._snapshot
            try:
                self._snapshot = await _read(source, last)
            except QiangError as error:
                self._snapshot = replace(last, fresh_until=-math.inf, error=error)
            if self._snapshot.error and not last.error:
                _log.warning("cannot read the current sales, so none is buyable for now: %s", self._snapshot.error)
            await asyncio.sleep(_pause_s(self._snapshot))


class AsyncSalesView(BaseSalesView):
    """The running and next sales of one channel. Any thread may read it."""

    def __init__(self, start: Callable[[BaseSalesView], asyncio.Task[None]]) -> None:
        super().__init__()
        self._task = start(self)

    async def wait_until_fresh(self, seconds: float) -> bool:
        """Returns False if the view is still stale after that time."""
        deadline = monotonic() + seconds
        while self.stale:
            if self._closed or monotonic() >= deadline:
                return False
            await asyncio.sleep(WAIT_STEP_S)
        return True

    def close(self) -> None:
        """Stops the polls. Closing the client does so too."""
        self._closed = True
        self._task.cancel()


async def _read(source: SalesPages, last: Snapshot) -> Snapshot:
    pages: dict[str | None, Page] = {}
    after, error = None, None
    while after not in pages:
        pages[after] = page = await source.read(after, last.pages.get(after))
        if page.is_stale:
            error = UnavailableError("no node has a leader")
            # A node without a leader may know less than the view does.
            if last.pages:
                raise error
        after = page.next
    fresh_until = -math.inf if error else monotonic() + FRESH_S
    if not _are_same(pages, last.pages):
        last = _indexed(last, pages)
    return replace(last, pages=pages, clock_offset_s=page.clock_offset_s, fresh_until=fresh_until, error=error)


def _are_same(pages: dict[str | None, Page], known: dict[str | None, Page]) -> bool:
    return pages.keys() == known.keys() and all(page.sales is known[after].sales for after, page in pages.items())


def _indexed(last: Snapshot, pages: dict[str | None, Page]) -> Snapshot:
    # The pages are sorted by id, and the sort is stable.
    sales = sorted((sale for page in pages.values() for sale in page.sales), key=_start)
    by_sku: dict[str, list[Availability]] = {}
    for sale in sales:
        for sku_id in dict.fromkeys(sale.sku_ids):
            by_sku.setdefault(sku_id, []).append(sale)
    next_start = next((_start(sale) for sale in sales if sale.state == "scheduled"), math.inf)
    return replace(last, by_sku=by_sku, next_start=next_start)


def _start(sale: Availability) -> float:
    return sale.starts_at.timestamp() if sale.starts_at else -math.inf


def _pause_s(snapshot: Snapshot) -> float:
    until_start_s = snapshot.next_start - monotonic() - snapshot.clock_offset_s
    if snapshot.error or until_start_s > 1.5 * POLL_INTERVAL_S:
        return POLL_INTERVAL_S
    return max(until_start_s, POLL_INTERVAL_S / 2)


def _marked_stale(sale: Availability) -> Availability:
    """As in a stale list from a node."""
    return replace(sale, buyable=False, waiting_list_open=False, stale=True, reason=sale.reason or "unavailable")
