"""The sales of the shop's products. docs/guides/product-pages.md explains each part.

Invariant: however many buyers look at the page, qiang gets one request for each `MAX_AGE_S`, and no page waits for it.
"""

import asyncio
import dataclasses
import time
from datetime import UTC, datetime, timedelta

from qiang import AsyncClient, Availability, AvailabilityList, QiangError

from .catalogue import CURRENCY, PRODUCTS

# How long a list is shown before it is read again.
MAX_AGE_S = 0.5
# How long a refresh waits for qiang.
TIMEOUT_S = 2.0
# The shop's token sees every planned sale. Buyers see only those that start within this time.
PREVIEW = timedelta(hours=24)


class Offers:
    """A cache of one list, which covers all products."""

    def __init__(self, qiang: AsyncClient) -> None:
        self._qiang = qiang
        self._list = AvailabilityList(promotions=(), stale=True, server_time=datetime.now(UTC))
        self._read_at = time.monotonic()

    async def refresh(self) -> None:
        try:
            self._list = await self._qiang.availability_list(
                sku_ids=list(PRODUCTS), channel="web", current=True, timeout=TIMEOUT_S
            )
            self._read_at = time.monotonic()
        except QiangError:
            # If no node responds, the page keeps the last offers, but nothing on sale can be bought.
            self._list = without_buttons(self._list)

    async def keep_fresh(self) -> None:
        while True:
            await asyncio.sleep(MAX_AGE_S)
            await self.refresh()

    def current(self) -> AvailabilityList:
        age = timedelta(seconds=time.monotonic() - self._read_at)
        return dataclasses.replace(self._list, server_time=self._list.server_time + age)


def without_buttons(offers: AvailabilityList) -> AvailabilityList:
    promotions = tuple(dataclasses.replace(offer, buyable=False) for offer in offers.promotions)
    return dataclasses.replace(offers, promotions=promotions, stale=True)


def offers_of(sku: str, offers: AvailabilityList) -> list[Availability]:
    """The sales of a product that buyers may see, by start time."""
    horizon = offers.server_time + PREVIEW
    own = [offer for offer in offers.promotions if sku in offer.sku_ids and offer.currency == CURRENCY]
    return [offer for offer in own if not offer.starts_at or offer.starts_at <= horizon]


def best_offer(sku: str, offers: AvailabilityList) -> Availability | None:
    """qiang picks no winner. This shop prefers the lowest price on sale, then the next sale, then the last one."""
    own = offers_of(sku, offers)
    on_sale = [offer for offer in own if offer.price_state == "promotion"]
    if on_sale:
        return min(on_sale, key=lambda offer: (not offer.buyable, offer.current_price_cents))
    coming = (offer for offer in own if offer.reason == "not_started")
    return next(coming, own[-1] if own else None)
