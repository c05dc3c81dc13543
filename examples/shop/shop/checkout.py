"""Everything that the shop asks qiang about an order.

docs/guides/checkout-cart.md explains the purchase, and checkout-refunds.md the rest.

Invariant: a paid unit is shipped only if the warehouse has it and qiang has sold it. Otherwise it is refunded, even if
the shop crashes.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from weakref import WeakValueDictionary

import qiang
from qiang import ApiError, AsyncClient, AsyncSalesView, Granted, QiangError, Refusal

from .cart import Line, lacks_sale, sale_lines, sale_units
from .database import Database
from .provider import Provider
from .sentences import line_notes, order_limit_note, refusal_sentence
from .shortage import SHORTAGES, USED_UP, as_refusal, possible_units, refused_sales, stopped_if_rate_is_zero

# How long a buyer waits for qiang. After a timeout she tries again, with the same order number.
RESERVE_TIMEOUT_S = 2.0
# The longest time from a payment to its settle: a call that times out after 10 s, and its retry.
SETTLE_MARGIN = timedelta(seconds=20)
# How long before `pay_by` an unpaid order gives its real stock back, so that the next buyer finds it.
STOCK_LEAD = timedelta(seconds=1)
# The time to pay that a buyer gets at least when she checks out again.
TIME_TO_PAY_MIN = timedelta(seconds=10)
# The time to pay for a cart without sale lines.
TIME_TO_PAY_ORDINARY = timedelta(minutes=15)


@dataclass(frozen=True)
class CartRefusal:
    code: str
    # The promotions whose lines keep their prices. The other lines get today's.
    kept: Collection[str] = ()
    # The SKUs that get today's prices even if their promotion is in `kept`, because several SKUs can share one.
    repriced: Collection[str] = ()
    # The new quantities of the SKUs whose sale or pool has too few units for her.
    reduced: Mapping[str, int] = field(default_factory=dict)
    # After `sold_out`, the free units that were too few.
    remaining: int = 0
    # By SKU, the sentence for each refused line. Empty if the refusal concerns the whole order.
    notes: Mapping[str, str] = field(default_factory=dict)


def notes_for(code: str, skus: Iterable[str]) -> dict[str, str]:
    return dict.fromkeys(skus, refusal_sentence(code))


class Checkout:
    def __init__(self, qiang: AsyncClient, view: AsyncSalesView, db: Database, provider: Provider) -> None:
        self.qiang, self.view, self.db, self.provider = qiang, view, db, provider
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._releases: set[asyncio.Task[None]] = set()

    def lock(self, order_id: str) -> asyncio.Lock:
        """Lets one task at a time call qiang about an order. Refunds do not take this lock."""
        return self._locks.setdefault(order_id, asyncio.Lock())

    async def check_out(self, order_id: str, buyer: str, ip: str, cart: list[Line]) -> CartRefusal | None:
        """Makes the cart the content of the order."""
        async with self.lock(order_id):
            if code := self.db.why_final(order_id):
                return CartRefusal(code)
            if short := self.db.short_skus(order_id, cart):
                return CartRefusal("out_of_stock", sale_units(cart), notes=notes_for("out_of_stock", short))

            if items := sale_lines(cart):
                if items != sale_lines(self.db.cart(order_id)):
                    # This checkout may change the hold and then fail, while the earlier payment page is still open.
                    self.db.outdate_payment_page(order_id)
                try:
                    result, held = await self.reserve(order_id, ip, items)
                except ApiError as error:
                    # The request has changed nothing, so she still holds the lines of her last checkout.
                    result, held = as_refusal(error), set(sale_units(self.db.cart(order_id)))
                if not result.granted:
                    return await self.refuse(order_id, items, as_refusal(result), held)
                deadline, pay_by = await self.deadlines(result)
            else:
                self._releases.add(task := asyncio.create_task(self.release(order_id, ip)))
                task.add_done_callback(self._releases.discard)
                deadline = datetime.now(UTC) + TIME_TO_PAY_ORDINARY
                pay_by = deadline + SETTLE_MARGIN

            code = self.db.save_cart(order_id, buyer, cart, deadline, stock_until=pay_by - STOCK_LEAD)
            if code != "stock_taken":
                return CartRefusal(code) if code else None

            # Another buyer has taken the stock since the check. The page gives the cart a new order number.
            notes = notes_for(code, self.db.short_skus(order_id, cart))
            if items:
                await self.cancel(order_id, "stock")
            return CartRefusal(code, notes=notes)

    async def reserve(self, order_id: str, ip: str, items: list[qiang.Line]) -> tuple[Granted | Refusal, set[str]]:
        """Also returns the promotions that the order now holds."""
        pin, keys = self.db.pin(order_id), {"card": order_id}
        result = await self.qiang.reserve(
            order_id=order_id, pin=pin, ip=ip, channel="web", items=items, keys=keys, timeout=RESERVE_TIMEOUT_S
        )
        if result.granted:
            return result, {it.promotion_id for it in items}
        held = {it.promotion_id for it in result.order.items if result.order.state == "held"} if result.order else set()
        if result.code == "price_changed" and result.promotion_id in held:
            # A line of this shop has one price, so it gives up the units that it holds at the old one.
            _, held = await self.reserve(order_id, ip, [it for it in items if it.promotion_id != result.promotion_id])
        return result, held

    async def refuse(self, order_id: str, items: list[qiang.Line], refusal: Refusal, held: set[str]) -> CartRefusal:
        """A line that is short keeps its price for the units that she can have. Without any, it gets today's."""
        if refusal.code in USED_UP:
            # The cart needs this order's real stock under its next number.
            return CartRefusal("order_returned" if self.db.cancel(order_id, "refused") else "order_confirmed")
        if not refusal.promotion_id:
            return CartRefusal(refusal.code, held)

        offers = (offer for it in items for sku in it.sku_ids or () for offer in self.view.sales(sku))
        refusal = stopped_if_rate_is_zero(refusal, offers)

        sales = {it.promotion_id for it in items}
        if len(sales) > 1:
            promotions = self.qiang.list_promotions(promotion_ids=list(sales), timeout=RESERVE_TIMEOUT_S)
            sales = refused_sales([it async for it in promotions], refusal)

        notes = line_notes(items, sales, refusal)
        if refusal.code == "order_limit" and refusal.promotion_id:
            # Neither the refusal nor the view has this limit.
            sale = await self.qiang.get_promotion(refusal.promotion_id, timeout=RESERVE_TIMEOUT_S)
            notes = dict.fromkeys(notes, order_limit_note(sale.limits.per_order))
        if refusal.code not in SHORTAGES:
            # After `sku_mismatch`, that SKU loses its sale even if it is held, or the cart would be stuck.
            return CartRefusal(refusal.code, held, [refusal.sku_id] if refusal.sku_id else [], notes=notes)

        units = possible_units(items, sales, refusal)
        reduced = {sku: quantity for sku, quantity in units.items() if quantity}
        repriced = units.keys() - reduced.keys()
        return CartRefusal(refusal.code, held | sales, repriced, reduced, refusal.remaining or 0, notes)

    async def deadlines(self, grant: Granted) -> tuple[datetime, datetime]:
        """The end of the payment page, and the order's `pay_by`."""
        pay_by, earliest = grant.pay_by, datetime.now(UTC) + TIME_TO_PAY_MIN
        # A grant has `order` only if this is not the order's first checkout.
        if pay_by - SETTLE_MARGIN >= earliest or not grant.order:
            return pay_by - SETTLE_MARGIN, pay_by
        if not self.db.is_extended(grant.order_id):
            later = earliest + SETTLE_MARGIN
            try:
                moved = await self.qiang.change_order(grant.order_id, pay_by=later, timeout=RESERVE_TIMEOUT_S)
                pay_by = later if moved.ok else pay_by
            except ApiError as error:
                if error.code != "forbidden":
                    raise
            self.db.record_extension(grant.order_id)
        return earliest, pay_by

    async def release(self, order_id: str, ip: str) -> None:
        """Gives up the units of an earlier checkout, in the background. If that fails, they expire."""
        with contextlib.suppress(QiangError):
            await self.reserve(order_id, ip, [])

    async def cancel(self, order_id: str, reason: str) -> None:
        """Ends an unpaid order early, and puts its units back on sale. If that fails, they expire."""
        with contextlib.suppress(QiangError):
            await self.qiang.cancel(order_id, reason=reason, timeout=RESERVE_TIMEOUT_S)

    async def pay(self, order_id: str, ip: str, total_cents: int, card: str | None) -> CartRefusal | None:
        """Charges the card, once for each order number. Without a card, the buyer pays on delivery."""
        if code := self.db.why_final(order_id):
            return CartRefusal(code)
        order = self.db.order(order_id)
        if not order:
            return None
        if total_cents != order["total_cents"]:
            # The request was stalled or comes from another tab, and she has checked out another cart since.
            return CartRefusal("total_changed", sale_units(self.db.cart(order_id)))

        if order["is_outdated"] or datetime.fromisoformat(order["pay_by"]) <= datetime.now(UTC):
            # qiang may no longer hold what the page shows, and a refusal now costs no refund.
            refusal = await self.check_out(order_id, order["buyer"], ip, self.db.cart(order_id))
            if refusal:
                return refusal

        if card:
            self.db.record_charge(order_id, self.provider.charge(order_id, total_cents, card))
        else:
            self.db.accept_on_delivery(order_id)
        return None

    async def settle(self, order_id: str) -> None:
        if paid := self.db.paid_lines(order_id):
            result = await self.qiang.settle(order_id, paid, keys={"card": self.db.card(order_id)})
            self.db.record_result(order_id, result.sold, result.unsold_reasons)
        else:
            if sale_lines(self.db.cart(order_id)):
                await self.cancel(order_id, "stock")
            self.db.record_result(order_id, sold=[], reasons={})

    async def paid_units(self, order_id: str) -> Counter[str] | None:
        """None if qiang has no record of the payment, for example because it has purged the order."""
        try:
            order = await self.qiang.get_order(order_id)
        except ApiError as error:
            if error.code == "order_not_found":
                return None
            raise
        # A returned order still lists its last items.
        units = Counter({item.promotion_id: item.quantity for item in order.items if order.state == "confirmed"})
        return units if order.confirmed_at else None

    async def resell(self, order_id: str) -> None:
        kept = self.db.kept(order_id)
        if returned := self.db.sold(order_id) - kept:
            paid = await self.paid_units(order_id) or Counter()
            if fewer := {sale: kept[sale] for sale in returned if kept[sale] < paid[sale]}:
                # The refusals order_not_found and order_returned mean that nothing is left to do.
                await self.qiang.change_order(order_id, items=fewer, refund=True)
            self.db.record_sold(order_id, kept)

    async def give(self, order_id: str, line: Line, instead_of: str | None) -> str | None:
        """Adds a line to a settled order, or exchanges units of the SKU `instead_of` for it."""
        async with self.lock(order_id):
            if refusal := "not_on_sale" if lacks_sale(line) else self.db.why_not_given(order_id, line, instead_of):
                return refusal
            if line.promotion_id:
                # `take` checks no SKU.
                promotions = self.qiang.list_promotions(promotion_ids=[line.promotion_id])
                if not [it async for it in promotions if line.sku in it.sku_ids]:
                    return "sku_mismatch"

                await self.resell(order_id)
                sold, old = self.db.sold(order_id), self.db.exchanged_units(order_id, line.quantity, instead_of)
                wanted = sold + sale_units([line]) - old
                # These are target quantities, so staff can repeat the request after an error.
                if take := {sale: wanted[sale] for sale in wanted - sold}:
                    keep, keys = {sale: wanted[sale] for sale in old}, {"card": self.db.card(order_id)}
                    result = await self.qiang.change_order(
                        order_id, items=keep or None, take=take, keys=keys, keep_price=bool(keep) or None
                    )
                    if not result.ok:
                        return result.code
                    self.db.record_sold(order_id, wanted)
            # The stock or the old units may be gone by now. The order's job then gives the new units back to qiang.
            self.db.queue_job(order_id)
            if refusal := self.db.why_not_given(order_id, line, instead_of):
                return refusal
            if instead_of:
                self.db.record_exchange(order_id, line, instead_of)
            else:
                charge = f"{order_id}+{len(self.db.cart(order_id))}"
                self.provider.charge(charge, line.quantity * line.price_cents, "on-file")
                self.db.record_addition(order_id, line, charge)
            return None
