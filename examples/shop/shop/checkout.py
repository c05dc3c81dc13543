"""Everything that the shop does with qiang during a checkout. docs/guides/checkout.md explains each function.

Invariant: every payment ends as a confirmed order or as a refund, even if the shop crashes in between.
"""

import asyncio
import logging

from qiang import AsyncClient, QiangError

from .cart import Line, has_shown_prices, sale_items
from .database import Database

# How often the shop looks for payments that are not settled yet.
SETTLE_INTERVAL_S = 0.2

log = logging.getLogger("shop")


async def buy(qiang: AsyncClient, db: Database, order_id: str, buyer: str, ip: str, cart: list[Line]) -> str | None:
    """Reserves the cart's sale goods, and creates the shop's order. Returns the reason for a refusal, or None."""
    if db.order(order_id):
        # The browser has resent its request. A second grab would be harmless, but is not needed.
        return None
    items = sale_items(cart)
    if not items:
        return "out_of_stock" if db.deduct_stock_and_create_order(order_id, buyer, cart, None) else None
    grab = await qiang.grab(order_id=order_id, pin=buyer, ip=ip, channel="web", items=items)
    if not grab.granted:
        return grab.code
    if not has_shown_prices(cart, grab):
        await qiang.cancel(order_id, reason="downstream")
        return "price_changed"
    if lacking := db.deduct_stock_and_create_order(order_id, buyer, cart, grab.pay_by):
        # Sale units that do not exist must not go to the next buyer.
        missing = list(sale_items(lacking))
        await qiang.cancel(order_id, reason="stock", restock=not missing, missing=missing or None)
        return "out_of_stock"
    return None


async def cancel(qiang: AsyncClient, db: Database, order_id: str) -> str | None:
    """Gives up an unpaid order. `follow_returns` then closes it. Returns the reason for a refusal, or None."""
    if db.cancel_ordinary_order(order_id):
        return None
    result = await qiang.cancel(order_id, reason="user")
    return result.code


async def settle_payment(qiang: AsyncClient, db: Database, order_id: str) -> None:
    """Confirms a paid order, or refunds the payment if the order expired or was cancelled."""
    try:
        result = await qiang.confirm(order_id)
    except QiangError as error:
        log.warning("cannot confirm order %s, and will try again: %s", order_id, error)
        return
    if result.ok:
        db.mark_confirmed(order_id)
    elif result.code in ("order_returned", "order_not_found"):
        # A real shop calls its payment provider here, with the order id as the idempotency key.
        db.mark_refunded(order_id)
    else:
        log.warning("cannot confirm order %s, and will try again: %s", order_id, result)


async def settle_payments(qiang: AsyncClient, db: Database) -> None:
    """Works through the outbox. The client sends concurrent confirms in one batch."""
    while True:
        db.settle_ordinary_orders()
        await asyncio.gather(*(settle_payment(qiang, db, order_id) for order_id in db.unsettled_payments()))
        await asyncio.sleep(SETTLE_INTERVAL_S)


async def follow_returns(qiang: AsyncClient, db: Database) -> None:
    """Closes every order that qiang has expired, cancelled or refunded, and restores its stock."""
    feed = qiang.changes(after=db.feed_position(), types=["order.returned"])
    async for change in feed:
        # The order and the position change in one transaction, so a crash neither skips nor repeats a change.
        db.close_order(change, feed.position)
