"""Connects Oscar to qiang, as docs/guides/checkout.md describes."""

import logging
from collections import Counter
from decimal import Decimal
from typing import Any

from django.conf import settings
from django.contrib import messages
from django.db import connection, transaction
from django.db.models import F
from django.db.models.signals import post_save
from django.shortcuts import redirect
from django.utils import crypto, timezone
from oscar.apps.basket.middleware import BasketMiddleware
from oscar.apps.order.models import Order
from oscar.apps.partner import prices, strategy
from qiang import ApiError, Client, Line, QiangError

from .models import SaleOrder
from .payment import CardPaymentView, keep_only

CURRENCY = settings.OSCAR_DEFAULT_CURRENCY
qiang = Client(settings.QIANG_NODES, token=settings.QIANG_TOKEN)
sales = qiang.sales_view("web")


def cart_of(basket: Any) -> Any:
    """A request reads the cart once, so it reserves, charges and stores the same prices."""
    basket.cart = getattr(basket, "cart", None) or basket.carts.last() or basket.carts.create()
    return basket.cart


def sale_lines(quotes: dict[str, Any], lines: Any) -> list[Line]:
    found = [(line.quantity, *quotes[line.product.upc]) for line in lines if line.product.upc in quotes]
    return [Line(sale, units, units * cents, CURRENCY) for units, sale, cents in found]


def price_of(cents: Any) -> Any:
    return prices.FixedPrice(CURRENCY, Decimal(cents) / 100, tax=Decimal(0))


class SalePrices(strategy.Default):
    def pricing_policy(self, product: Any, stockrecord: Any) -> Any:
        offer = sales.best_offer(product.upc, CURRENCY)
        return price_of(offer.current_price_cents) if offer else super().pricing_policy(product, stockrecord)

    def fetch_for_line(self, line: Any, stockrecord: Any = None) -> Any:
        """A line of a basket keeps its sale and its price until qiang refuses them."""
        cart, sku, usual = cart_of(line.basket), line.product.upc, strategy.Default().fetch_for_line(line)
        # "Place order" is a POST, and must charge the prices of the preview.
        is_shown = self.request and self.request.method == "GET"
        if is_shown and sku not in cart.quotes and (offer := sales.best_offer(sku, CURRENCY)):
            cart.quotes[sku] = [offer.promotion_id, offer.current_price_cents]
            cart.save(update_fields=["quotes"])
        return usual._replace(price=price_of(cart.quotes[sku][1])) if sku in cart.quotes else usual


class Baskets(BasketMiddleware):
    def merge_baskets(self, master: Any, slave: Any) -> None:
        """A guest who signs in keeps her order number, her pin and her prices."""
        slave.carts.update(basket=master)
        super().merge_baskets(master, slave)


class PreviewView(CardPaymentView):
    def generate_order_number(self, basket: Any) -> str:
        return str(100_000 + cart_of(basket).pk)

    def items(self) -> list[Line]:
        return sale_lines(cart_of(self.request.basket).quotes, self.request.basket.all_lines())

    def get(self, request: Any, *args: Any, **kwargs: Any) -> Any:
        return self.reserve_or_redirect() or super().get(request, *args, **kwargs)

    def handle_place_order_submission(self, request: Any) -> Any:
        cart, items = cart_of(request.basket), self.items()
        if cart.reserved != repr(items):
            # A refusal or another tab has changed the prices that this page shows.
            return redirect("checkout:preview")
        is_late = items and cart.pay_by <= timezone.now()
        return (is_late and self.reserve_or_redirect()) or super().handle_place_order_submission(request)

    def reserve_or_redirect(self) -> Any:
        basket, items = self.request.basket, self.items()
        try:
            refusal = self.reserve(items)
        except QiangError:
            refusal = "unavailable"
        if not (refusal and items):
            basket.carts.filter(pk=cart_of(basket).pk).update(reserved=repr(items))
            return None
        messages.error(self.request, f"We could not reserve your sale goods ({refusal}). Please check your basket.")
        return redirect("basket:summary")

    def reserve(self, items: list[Line]) -> str | None:
        basket, ip = self.request.basket, self.request.META["REMOTE_ADDR"]
        cart, number = cart_of(basket), self.generate_order_number(basket)
        email = getattr(self.request.user, "email", "") or self.checkout_session.get_guest_email()
        cart.pin, cart.reserved = cart.pin or crypto.salted_hmac("qiang pin", email.lower()).hexdigest(), ""
        cart.save(update_fields=["pin", "reserved"])
        connection.close()
        keys = {"card": number}
        result = qiang.reserve(order_id=number, pin=cart.pin, ip=ip, channel="web", items=items, keys=keys, timeout=2)
        if result.granted:
            basket.carts.filter(pk=cart.pk).update(pay_by=result.pay_by)
            return None
        held = {it.promotion_id for it in result.order.items if result.order.state == "held"} if result.order else set()
        if result.code == "price_changed" and result.promotion_id in held:
            # A line of Oscar has one price, so it gives up the units that it holds at the old one.
            held.remove(result.promotion_id)
            self.reserve([item for item in items if item.promotion_id in held])
        cart.quotes = {sku: quote for sku, quote in cart.quotes.items() if quote[0] in held}
        cart.save(update_fields=["quotes"])
        if result.code in ("order_returned", "order_confirmed", "order_mismatch"):
            basket.carts.all().delete()
        return result.code

    def place_order(self, **details: Any) -> Any:
        with transaction.atomic():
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
        SaleOrder.objects.filter(pk=sale.pk).update(pending=F("pending") - sale.pending)


def settle_and_resell(sale: SaleOrder, order: Any) -> None:
    lines = order.lines.filter(upc__in=sale.quotes)
    if sale.sold is None:
        result = qiang.settle(order.number, sale_lines(sale.quotes, lines), keys={"card": order.sources.get().label})
        sale.sold = {it.promotion_id: it.quantity for it in result.sold}
        sale.save(update_fields=["sold"])
    sold, kept = Counter(sale.sold), Counter[str]()
    for line in lines:
        promotion = sale.quotes[line.upc][0]
        kept[promotion] += keep_only(line, sold[promotion] - kept[promotion])
    Order.objects.filter(pk=order.pk, status="Unsettled").update(status="Paid")
    if returned := sold - kept:
        paid = Counter({it.promotion_id: it.quantity for it in qiang.get_order(order.number).items})
        if fewer := {promotion: kept[promotion] for promotion in returned if kept[promotion] < paid[promotion]}:
            qiang.change_order(order.number, items=fewer, refund=True)
