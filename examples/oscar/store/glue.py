"""Connects Oscar to qiang, as docs/guides/checkout-cart.md describes."""

import contextlib
import logging
import time
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Any

from django.conf import settings
from django.contrib import messages
from django.db import connection, transaction
from django.db.models import F
from django.db.models.signals import post_delete, post_save
from django.shortcuts import redirect
from django.utils import crypto, timezone
from oscar.apps.basket.middleware import BasketMiddleware
from oscar.apps.basket.models import Basket
from oscar.apps.order.models import Order
from oscar.apps.partner import availability, prices, strategy
from qiang import ApiError, Client, Granted, Line, QiangError, Refusal

from shop.address import buyer_address
from shop.sentences import line_notes, refusal_sentence
from shop.shortage import SHORTAGES, USED_UP, as_refusal, possible_units, refused_sales, stopped_if_rate_is_zero

from . import stock
from .models import Cart, SaleOrder
from .payment import CardPaymentView, keep_only, lock_order, refund_overpayment, reprice

CURRENCY = settings.OSCAR_DEFAULT_CURRENCY
# The longest time from a payment to its settle: a call that times out after 10 s, and its retry.
SETTLE_MARGIN = timedelta(seconds=20)
# How long before `pay_by` an unpaid cart gives its real stock back, so that the next buyer finds it.
STOCK_LEAD = timedelta(seconds=1)
# The longest time from the start of a charge until Oscar has placed the order.
CHARGE_TIME_MAX = timedelta(seconds=20)
# The time to pay that a buyer gets at least when she checks out again.
TIME_TO_PAY_MIN = timedelta(seconds=10)

qiang = Client(settings.QIANG_NODES, token=settings.QIANG_TOKEN, ssl=settings.QIANG_TLS)
sales = qiang.sales_view("web")
background = ThreadPoolExecutor()


def cart_of(basket: Any) -> Any:
    """A request reads the cart once, so it reserves, charges and stores the same prices."""
    basket.cart = getattr(basket, "cart", None) or basket.carts.last() or basket.carts.create()
    return basket.cart


def sale_lines(quotes: dict[str, Any], lines: Any) -> list[Line]:
    found = [(it.product.upc, it.quantity, *quotes[it.product.upc]) for it in lines if it.product.upc in quotes]
    return [
        Line(sale, units, units * cents, CURRENCY, sku_ids=[sku]) if has_price else Line(sale, units, sku_ids=[sku])
        for sku, units, sale, cents, has_price in found
    ]


def price_of(cents: Any) -> Any:
    return prices.FixedPrice(CURRENCY, Decimal(cents) / 100, tax=Decimal(0))


def is_sale_only(product: Any) -> bool:
    return bool(product.get_product_class().name == settings.SALE_ONLY_CLASS)


def quote_of(product: Any, stockrecord: Any, lost_sale: str | None = None) -> list[Any] | None:
    """The sale through which a product goes into a basket now, in the form of `Cart.quotes`."""
    usual_cents = int(stockrecord.price * 100)
    if is_sale_only(product):
        offer = next((it for it in sales.sales(product.upc) if it.buyable and it.currency in (CURRENCY, None)), None)
    else:
        offer = sales.best_offer(product.upc, CURRENCY)
    # The shop cannot enter a draw, so the product keeps its usual price until then.
    if not offer or offer.promotion_id == lost_sale or offer.reason == "draw_pending":
        return None
    cents = offer.price.promotion_cents if offer.price else usual_cents
    return [offer.promotion_id, cents, bool(offer.price)] if is_sale_only(product) or cents <= usual_cents else None


class SalePrices(strategy.Default):
    def fetch_for_product(self, product: Any, stockrecord: Any = None) -> Any:
        basket = getattr(self.request, "basket", None)
        cart = basket.carts.last() if basket and basket.pk else None
        usual = stock.with_own_units(super().fetch_for_product(product, stockrecord), cart)
        return self.apply(quote_of(product, usual.stockrecord) if usual.price.exists else None, product, usual)

    def fetch_for_line(self, line: Any, stockrecord: Any = None) -> Any:
        """A line of a basket keeps its sale and its price until qiang refuses them, or the catalogue is cheaper."""
        cart, product = cart_of(line.basket), line.product
        usual = stock.with_own_units(strategy.Default().fetch_for_line(line), cart)
        quote = cart.quotes.get(product.upc)
        is_undercut = quote and not is_sale_only(product) and quote[1] > usual.stockrecord.price * 100
        # "Place order" is a POST, and must charge the prices of the preview.
        is_shown = self.request and self.request.method == "GET"
        new = quote_of(product, usual.stockrecord, cart.lost_sales.get(product.upc))
        if is_shown and (not quote or is_undercut) and new != quote:
            cart.quotes = {sku: it for sku, it in (cart.quotes | {product.upc: new}).items() if it}
            cart.save(update_fields=["quotes"])
        return self.apply(cart.quotes.get(product.upc), product, usual)

    def apply(self, quote: list[Any] | None, product: Any, usual: Any) -> Any:
        if quote:
            return usual._replace(price=price_of(quote[1]))
        return usual._replace(availability=availability.Unavailable()) if is_sale_only(product) else usual


class Baskets(BasketMiddleware):
    def merge_baskets(self, master: Any, slave: Any) -> None:
        """A guest who signs in keeps her order number, her pin and her prices."""
        slave.carts.update(basket=master)
        super().merge_baskets(master, slave)


def forget_lost_sales(instance: Any, **kwargs: Any) -> None:
    """The units of a removed line may be those that another line has lacked."""
    Cart.objects.filter(basket_id=instance.basket_id).update(lost_sales={})


post_delete.connect(forget_lost_sales, "basket.Line")


def set_deadline(cart: Any, grant: Granted) -> datetime:
    """Leaves the job time to settle, and returns `pay_by`. A repeated checkout moves that once, if the token may."""
    pay_by, earliest = grant.pay_by, timezone.now() + TIME_TO_PAY_MIN
    cart.deadline = pay_by - SETTLE_MARGIN
    if grant.order and cart.deadline < earliest:
        try:
            later = earliest + SETTLE_MARGIN
            if not cart.is_extended and qiang.change_order(grant.order_id, pay_by=later, timeout=2).ok:
                pay_by = later
        except ApiError as error:
            if error.code != "forbidden":
                raise
        cart.deadline, cart.is_extended = earliest, True
    cart.save(update_fields=["deadline", "is_extended"])
    return pay_by


class PreviewView(CardPaymentView):
    # By SKU, why qiang has refused a line in this request.
    notes: Mapping[str, str] = {}

    def generate_order_number(self, basket: Any) -> str:
        return str(100_000 + cart_of(basket).pk)

    def items(self) -> list[Line]:
        return sale_lines(cart_of(self.request.basket).quotes, self.request.basket.all_lines())

    def get(self, request: Any, *args: Any, **kwargs: Any) -> Any:
        if refusal := self.reserve_or_redirect():
            return refusal
        if self.items():
            deadline = cart_of(request.basket).deadline
            messages.info(request, f"Please place your order by {deadline:%Y-%m-%d %H:%M:%S} UTC.")
        return super().get(request, *args, **kwargs)

    def handle_place_order_submission(self, request: Any) -> Any:
        cart, items = cart_of(request.basket), self.items()
        if cart.reserved != repr(items):
            # A refusal or another tab has changed the goods or the prices that this page shows.
            return redirect("checkout:preview")

        # Oscar itself refuses a used-up voucher only after the charge.
        vouchers = request.basket.vouchers
        if used_up := [it for it in vouchers.all() if not it.is_available_to_user(request.user)[0]]:
            vouchers.remove(*used_up)
            messages.error(request, "Your voucher has been used up. Please check the new total.")
            return redirect("checkout:preview")

        submission = self.build_submission()
        if request.POST.get("total") != str(submission["order_total"].incl_tax):
            # The request was stalled or comes from another tab, and she has changed her basket since.
            messages.error(request, refusal_sentence("total_changed"))
            return redirect("checkout:preview")

        is_late = items and cart.deadline <= timezone.now()
        if is_late and (refusal := self.reserve_or_redirect()):
            return refusal

        # The stock stays deducted during the charge, so no payment finds it gone.
        cart.refresh_from_db(fields=["stock_until"])
        charged_by = timezone.now() + CHARGE_TIME_MAX
        if refusal := self.deduct(until=max(cart.stock_until or charged_by, charged_by), freezes=True):
            return self.back_to_basket(refusal)
        return self.submit(**submission)

    def reserve_or_redirect(self) -> Any:
        basket, items = self.request.basket, self.items()
        try:
            refusal = self.reserve(items)
        except QiangError:
            refusal = "unavailable"
        if not refusal:
            basket.carts.filter(pk=cart_of(basket).pk).update(reserved=repr(items))
            return None
        return self.back_to_basket(refusal)

    def back_to_basket(self, refusal: str) -> Any:
        products = [line.product for line in self.request.basket.all_lines()]
        texts = [f"{it.title}: {self.notes[it.upc]}" for it in products if it.upc in self.notes]
        for text in texts or [refusal_sentence(refusal)]:
            messages.error(self.request, text, extra_tags=f"refusal-{refusal}")
        return redirect("basket:summary")

    def deduct(self, until: datetime, *, freezes: bool = False) -> str | None:
        """Replaces the basket's deduction, or returns why not."""
        basket = self.request.basket
        with transaction.atomic():
            # Oscar freezes a basket before it charges, so another tab may be paying for this one, or have paid.
            if not Basket.open.select_for_update().filter(pk=basket.pk).exists():
                return "order_confirmed"
            if stock.deduct(cart_of(basket), basket.all_lines(), until):
                if freezes:
                    # Oscar's own freeze takes no lock. A second click would fail to place the order, and thaw it.
                    basket.freeze()
                return None
            # Another buyer has taken the stock since Oscar's check. The basket gets a new order number.
            basket.carts.all().delete()
        if self.items():
            # If the cancel fails, the units expire.
            with contextlib.suppress(QiangError):
                qiang.cancel(self.generate_order_number(basket), reason="stock", timeout=2)
        return "stock_taken"

    def reserve(self, items: list[Line]) -> str | None:
        basket, meta = self.request.basket, self.request.META
        ip = buyer_address(meta["REMOTE_ADDR"], meta.get("HTTP_X_FORWARDED_FOR", ""), settings.PROXIES)
        cart, number = cart_of(basket), self.generate_order_number(basket)
        # Accounts and guests both get their pin from their email address, so signing out gives nobody a second limit.
        # A real shop verifies the address first, because anyone who types it gets its pin.
        email = getattr(self.request.user, "email", "") or self.checkout_session.get_guest_email()
        cart.pin, cart.reserved = cart.pin or crypto.salted_hmac("qiang pin", email.lower()).hexdigest(), ""
        cart.save(update_fields=["pin", "reserved"])
        connection.close()

        order = {"order_id": number, "pin": cart.pin, "ip": ip, "channel": "web", "keys": {"card": number}}
        if not self.items():
            # Ordinary goods do not wait for qiang. With this revision, a delay cannot undo a later checkout.
            background.submit(qiang.reserve, **order, items=[], revision=time.time_ns() // 1000, timeout=2)
            stock.give_back(cart)
            return None

        try:
            result = qiang.reserve(**order, items=items, timeout=2)
        except ApiError as error:
            # The request has changed nothing, so the lines keep their prices.
            self.explain(items, refusal := as_refusal(error))
            return refusal.code
        if result.granted:
            # A call with fewer items only gives up a line, after a refusal.
            if items != self.items():
                return None
            return self.deduct(until=set_deadline(cart, result) - STOCK_LEAD)

        offers = (offer for it in items for sku in it.sku_ids or () for offer in sales.sales(sku))
        result = stopped_if_rate_is_zero(as_refusal(result), offers)
        held = {it.promotion_id for it in result.order.items if result.order.state == "held"} if result.order else set()
        if result.code == "price_changed" and result.promotion_id in held:
            # A line of Oscar has one price, so it gives up the units that it holds at the old one.
            held.remove(result.promotion_id)
            self.reserve([item for item in items if item.promotion_id in held])

        refused = self.explain(items, result)
        if result.code in SHORTAGES:
            self.reduce(possible_units(items, refused, result))
            held |= refused

        # After `sku_mismatch`, that SKU loses its sale even if it is held, or the basket would be stuck.
        if result.sku_id:
            cart.lost_sales[result.sku_id] = result.promotion_id
        cart.quotes = {sku: quote for sku, quote in cart.quotes.items() if quote[0] in held and sku != result.sku_id}
        cart.save(update_fields=["quotes", "lost_sales"])
        if result.code in USED_UP:
            basket.carts.all().delete()
        return result.code

    def explain(self, items: list[Line], refusal: Refusal) -> set[str]:
        """Notes why each line is refused. Returns the refused sales."""
        refused = {it.promotion_id for it in items if refusal.promotion_id and refusal.code not in USED_UP}
        if len(refused) > 1:
            refused = refused_sales(qiang.list_promotions(promotion_ids=list(refused), timeout=2), refusal)
        self.notes = line_notes(items, refused, refusal)
        return refused

    def reduce(self, units: dict[str, int]) -> None:
        """Each refused line keeps the units that she can have, or else loses its sale."""
        cart = cart_of(self.request.basket)
        for line in self.request.basket.lines.filter(product__upc__in=units):
            sku = line.product.upc
            if units[sku]:
                line.quantity = units[sku]
                line.save(update_fields=["quantity"])
                continue

            sale, *_ = cart.quotes.pop(sku)
            if any(units.values()):
                # Her other lines have the last units, so the view goes on offering them.
                cart.lost_sales[sku] = sale

    def place_order(self, **details: Any) -> Any:
        """Also runs for an order that is paid on delivery, so the job settles that too."""
        with transaction.atomic():
            # Oscar allocates the same units to the order.
            stock.give_back(cart_of(self.request.basket))
            order = super().place_order(**details, status="Unsettled" if self.items() else "Paid")
            if self.items():
                SaleOrder.objects.create(order=order, quotes=cart_of(self.request.basket).quotes)
            return order


def queue_job(instance: Any, **kwargs: Any) -> None:
    """Runs in the transaction of each refund."""
    SaleOrder.objects.filter(order=instance.order).update(pending=F("pending") + 1)


post_save.connect(queue_job, "payment.Source")


def run_jobs() -> None:
    for sale in SaleOrder.objects.filter(pending__gt=0):
        try:
            settle_and_resell(sale, sale.order)
        except ApiError as error:
            if sale.sold is None or error.code != "order_not_found":
                if sale.order.notes.get_or_create(message=f"qiang rejects the order's job with {error.code}")[1]:
                    logging.error("order %s needs a person: %s", sale.order.number, error)
                continue
        # A refund or another worker may have changed the count meanwhile.
        SaleOrder.objects.filter(pk=sale.pk, pending=sale.pending).update(pending=0)


def settle(sale: SaleOrder, order: Any) -> None:
    """Stores the first result. qiang gets the totals before vouchers."""
    lines = order.lines.filter(upc__in=sale.quotes)
    result = qiang.settle(order.number, sale_lines(sale.quotes, lines), keys={"card": order.sources.get().label})

    with transaction.atomic():
        lock_order(order)
        sale.refresh_from_db(fields=["sold", "overpaid_cents"])
        if sale.sold is not None:
            return

        # The sold units can cost more or less than was charged for them. The rest of the payment is the unsold total.
        for sold in result.sold:
            own = [line for line in lines.all() if sale.quotes[line.upc][0] == sold.promotion_id]
            sold_units = [line for line in own for _ in range(line.quantity)][: sold.quantity]
            charged_cents = sum(sale.quotes[line.upc][1] for line in sold_units)
            if sold.total_cents is not None and charged_cents not in (sold.total_cents, 0):
                factor = Fraction(sold.total_cents, charged_cents)
                sale.overpaid_cents += max(sum(reprice(line, sold_units.count(line), factor) for line in own), 0)

        sale.sold = {it.promotion_id: it.quantity for it in result.sold}
        sale.save(update_fields=["sold", "overpaid_cents"])


def settle_and_resell(sale: SaleOrder, order: Any) -> None:
    if sale.sold is None:
        settle(sale, order)

    if sale.overpaid_cents:
        refund_overpayment(order, sale.overpaid_cents)
    sold, kept = Counter(sale.sold), Counter[str]()
    for line in order.lines.filter(upc__in=sale.quotes):
        promotion = sale.quotes[line.upc][0]
        kept[promotion] += keep_only(line, sold[promotion] - kept[promotion])
    Order.objects.filter(pk=order.pk, status="Unsettled").update(status="Paid")

    if returned := sold - kept:
        paid = Counter({it.promotion_id: it.quantity for it in qiang.get_order(order.number).items})
        if fewer := {promotion: kept[promotion] for promotion in returned if kept[promotion] < paid[promotion]}:
            qiang.change_order(order.number, items=fewer, refund=True)
