"""Optional: follows the refunds that staff make in qiang's console. docs/guides/checkout-feed.md explains it.

Invariant: a unit that qiang has released becomes the shop's own return, so it is refunded once.
"""

import asyncio
import contextlib
import logging

from qiang import ApiError, FeedPosition, UnavailableError

from .checkout import Checkout
from .database import Database

# How long the reader pauses at the end of the feed.
FEED_INTERVAL_S = 0.5

log = logging.getLogger("shop")


class Feed:
    def __init__(self, checkout: Checkout, db: Database) -> None:
        self.qiang, self.checkout, self.db = checkout.qiang, checkout, db

    async def follow(self) -> None:
        try:
            while True:
                with contextlib.suppress(UnavailableError):
                    await self.catch_up()
                await asyncio.sleep(FEED_INTERVAL_S)
        except ApiError as error:
            if error.code != "forbidden":
                raise
            log.warning("cannot read the change feed, and ignores refunds in qiang's console: %s", error)

    async def catch_up(self) -> None:
        position = self.db.feed_position()
        types = ["order.changed", "order.returned"]
        feed = self.qiang.changes(after=position or FeedPosition("now"), types=types, follow=False)
        try:
            changed = {str(change.order_id) async for change in feed}
        except ApiError as error:
            if error.code != "flows_forgotten":
                raise
            self.db.forget_feed_position()
            return
        # Without a position, any order may have changed.
        self.db.record_changes(changed if position else self.db.orders_with_sale_units(), feed.position)

    async def compare(self, order_id: str) -> None:
        sold = self.db.sold(order_id)
        if not sold or (paid := await self.checkout.paid_units(order_id)) is None:
            return
        if paid - sold:
            self.db.alert(order_id, "the order was exchanged in qiang; repeat the exchange in the shop")
        else:
            self.db.keep_only(order_id, paid)
