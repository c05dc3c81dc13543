"""Everything that the shop does with qiang during a checkout. docs/guides/checkout.md explains its three rules.

Invariant: every paid unit ends as sold or as refunded, even if the shop crashes at any point.
"""

import asyncio
import contextlib
import logging
from collections import Counter
from weakref import WeakValueDictionary

from qiang import AsyncClient, Granted, Order, QiangError, Refusal

from .cart import Line, sale_lines, sale_units
from .database import Database
from .provider import Provider

# How often the shop looks at its outbox, and how long an order waits after an error.
OUTBOX_INTERVAL_S = 0.1
RETRY_INTERVAL_S = 1.0

log = logging.getLogger("shop")


class Checkout:
    def __init__(self, qiang: AsyncClient, db: Database, provider: Provider) -> None:
        self.qiang, self.db, self.provider = qiang, db, provider
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def lock(self, order_id: str) -> asyncio.Lock:
        """Keeps an older response from overwriting a newer one. With several processes, lock the order's row."""
        return self._locks.setdefault(order_id, asyncio.Lock())

    async def check_out(self, order_id: str, buyer: str, ip: str, cart: list[Line]) -> str | None:
        """Makes the cart the content of the order. Returns the reason for a refusal, or None."""
        async with self.lock(order_id):
            if refusal := self.db.why_final(order_id):
                return refusal
            pay_by = None
            if sale_lines(cart):
                # Until qiang has these cancels, their units count against the buyer's limits.
                for cancelled in self.db.cancels_in_outbox(buyer):
                    await self.qiang.cancel(cancelled, reason="user")
                result = await self.reserve(order_id, buyer, ip, cart)
                if not result.granted:
                    return result.code
                pay_by = result.pay_by
            elif sale_lines(self.db.cart(order_id)):
                # Ordinary goods sell without qiang. If this release fails, the units expire.
                with contextlib.suppress(QiangError):
                    await self.reserve(order_id, buyer, ip, [])
            lacking = self.db.save_cart(order_id, buyer, cart, pay_by)
            if lacking and pay_by:
                # Sale units that do not exist must not go to the next buyer.
                missing = list(sale_units(lacking))
                await self.qiang.cancel(order_id, reason="stock", restock=not missing, missing=missing or None)
            return "out_of_stock" if lacking else None

    async def reserve(self, order_id: str, buyer: str, ip: str, cart: list[Line]) -> Granted | Refusal:
        items = sale_lines(cart)
        result = await self.qiang.reserve(order_id=order_id, pin=buyer, ip=ip, channel="web", items=items)
        if not result.granted and result.code == "price_changed" and result.order and result.order.state == "held":
            # A line of this shop has one price, so it gives up the units that it holds at the old one.
            items = [item for item in items if item.promotion_id != result.promotion_id]
            await self.qiang.reserve(order_id=order_id, pin=buyer, ip=ip, channel="web", items=items)
        return result

    async def settle(self, order_id: str) -> None:
        """Reports a payment, and refunds what is not sold. It runs again after each change of the order."""
        paid, wanted = self.db.cart(order_id), self.db.wanted(order_id)
        result = await self.qiang.settle(order_id, sale_lines(paid))
        sold = units_of(result.order, "confirmed")
        if sold - sale_units(paid):
            log.warning("order %s was exchanged in qiang; update it by hand", order_id)
        elif returned := sold - sale_units(wanted):
            # The shop takes units back. The feed reports this change, and the next run refunds them.
            keep = {sale: sold[sale] - units for sale, units in returned.items()}
            await self.qiang.change_order(order_id, items=keep, refund=True)
        else:
            owed = sum(line.total_cents or 0 for line in result.unsold) + self.db.owed_for_ordinary_goods(order_id)
            self.provider.refund_up_to(order_id, owed)
            self.db.record_settlement(order_id, sold, owed, result.order.missing)

    async def compare_unpaid(self, order_id: str) -> None:
        order = await self.qiang.get_order(order_id)
        if units_of(order, "held") != sale_units(self.db.cart(order_id)):
            # This is no cancel: the buyer can check out again, and a payment may still arrive.
            self.db.end_reservation(order_id, order.reason or "changed", order.missing)

    async def follow_changes(self) -> None:
        feed = self.qiang.changes(after=self.db.feed_position(), types=["order.*"])
        async for change in feed:
            # One transaction puts the order in the outbox and stores the position, so a crash skips nothing.
            self.db.record_change(str(change.order_id), feed.position)

    async def reconcile(self, order_id: str) -> None:
        """Makes both sides agree about one order."""
        order = self.db.order(order_id)
        if not order:
            return
        if order["is_ordinary"]:
            if order["payment"] != "none":
                owed = self.db.owed_for_ordinary_goods(order_id)
                self.provider.refund_up_to(order_id, owed)
                self.db.record_settlement(order_id, Counter(), owed)
        elif order["payment"] != "none":
            await self.settle(order_id)
        elif order["is_cancelled"]:
            await self.qiang.cancel(order_id, reason="user")
        else:
            await self.compare_unpaid(order_id)

    async def work_through_outbox(self) -> None:
        """Each order has its own task, so one that fails delays no other. The client batches their requests."""
        running: set[str] = set()

        async def work(order_id: str, entry: int) -> None:
            try:
                async with self.lock(order_id):
                    await self.reconcile(order_id)
                self.db.remove_from_outbox(entry)
            except QiangError as error:
                log.warning("cannot reconcile order %s, and will try again: %s", order_id, error)
                await asyncio.sleep(RETRY_INTERVAL_S)
            running.remove(order_id)

        async with asyncio.TaskGroup() as tasks:
            while True:
                self.db.expire_ordinary_orders()
                for order_id, entry in self.db.outbox().items():
                    if order_id not in running:
                        running.add(order_id)
                        tasks.create_task(work(order_id, entry))
                await asyncio.sleep(OUTBOX_INTERVAL_S)


def units_of(order: Order, state: str) -> Counter[str]:
    """The units that qiang's order has in this state. A returned order still lists its last items."""
    return Counter({item.promotion_id: item.quantity for item in order.items if order.state == state})
