"""Connects Oscar to qiang, by the three rules of docs/guides/checkout.md."""

import logging
from collections import Counter
from decimal import Decimal
from typing import Any

from django.conf import settings
from django.contrib import messages
from django.db import transaction
from django.db.models.signals import post_save
from django.shortcuts import redirect
from django.utils.crypto import salted_hmac
from oscar.apps.order.models import Order
from oscar.apps.partner import prices, strategy
from qiang import Client, FeedPosition, Line, QiangError

from .models import Outbox, Position, Quote
from .payment import CardPaymentView, refund_up_to

CURRENCY = settings.OSCAR_DEFAULT_CURRENCY
qiang = Client(settings.QIANG_NODES, token=settings.QIANG_TOKEN)
log = logging.getLogger("shop")

# The price and the promotion of each SKU that is on sale. Pages read this cache, and never wait for qiang.
sales: dict[str, tuple[int, str]] = {}


def refresh_sales(skus: list[str]) -> None:
    global sales
    offers = qiang.availability_list(sku_ids=skus, channel="web", current=True).promotions
    running = [offer for offer in offers if offer.price_state == "promotion" and offer.currency == CURRENCY]
    found = [(it.current_price_cents or 0, it.promotion_id, sku) for it in running for sku in it.sku_ids]
    sales = {sku: (cents, sale) for cents, sale, sku in sorted(found, reverse=True)}


def price_of(cents: int) -> Any:
    return prices.FixedPrice(CURRENCY, Decimal(cents) / 100, tax=Decimal(0))


class SalePrices(strategy.Default):
    def pricing_policy(self, product: Any, stockrecord: Any) -> Any:
        sale = sales.get(product.upc)
        return price_of(sale[0]) if sale else super().pricing_policy(product, stockrecord)

    def fetch_for_line(self, line: Any, stockrecord: Any = None) -> Any:
        """A line of a basket keeps its sale and its price until qiang refuses them."""
        # "Place order" is a POST, and must charge the prices of the preview.
        if self.request and self.request.method == "GET" and (sale := sales.get(line.product.upc)):
            line.basket.quotes.get_or_create(product=line.product, defaults={"cents": sale[0], "promotion_id": sale[1]})
        usual = strategy.Default().fetch_for_line(line)
        quote = line.basket.quotes.filter(product=line.product).first()
        return usual._replace(price=price_of(quote.cents)) if quote else usual


def sale_lines(basket_id: int, lines: Any) -> dict[Any, Line]:
    """The sale lines of a basket or of its order, each with its form for qiang."""
    quotes = {quote.product_id: quote for quote in Quote.objects.filter(basket_id=basket_id)}
    pairs = [(line, quotes[line.product_id]) for line in lines if line.product_id in quotes]
    return {line: Line(it.promotion_id, line.quantity, line.quantity * it.cents, CURRENCY) for line, it in pairs}


class PreviewView(CardPaymentView):
    """Rule 1: reserve at each checkout."""

    def generate_order_number(self, basket: Any) -> str:
        return f"{super().generate_order_number(basket)}-{self.request.session.get('attempt', 1)}"

    def items(self) -> list[Line]:
        return list(sale_lines(self.request.basket.id, self.request.basket.all_lines()).values())

    def statement(self, items: list[Line]) -> str | None:
        return repr((self.generate_order_number(self.request.basket), items)) if items else None

    def get(self, request: Any, *args: Any, **kwargs: Any) -> Any:
        items, refusal = self.items(), None
        if request.session.pop("reserved", None) or items:
            try:
                refusal = self.reserve(items)
            except QiangError:
                refusal = "unavailable"
        if refusal and items:
            messages.error(request, f"We could not reserve your sale goods ({refusal}). Please check your basket.")
            return redirect("basket:summary")
        request.session["reserved"] = self.statement(items)
        return super().get(request, *args, **kwargs)

    def reserve(self, items: list[Line]) -> str | None:
        request = self.request
        number, ip = self.generate_order_number(request.basket), request.META["REMOTE_ADDR"]
        email = (getattr(request.user, "email", "") or self.checkout_session.get_guest_email()).lower()
        pin = salted_hmac("qiang pin", email, algorithm="sha256").hexdigest()[:32]
        result = qiang.reserve(order_id=number, pin=pin, ip=ip, channel="web", items=items)
        if result.granted:
            return None
        held = [it.promotion_id for it in result.order.items if result.order.state == "held"] if result.order else []
        if result.code == "order_mismatch":
            qiang.cancel(number, reason="user")
        if result.code in ("order_returned", "order_mismatch"):
            request.session["attempt"] = request.session.get("attempt", 1) + 1
        if result.code == "price_changed" and result.promotion_id in held:
            # A line of Oscar has one price, so it gives up the units that it holds at the old one.
            held.remove(result.promotion_id)
            self.reserve([item for item in items if item.promotion_id != result.promotion_id])
        request.basket.quotes.exclude(promotion_id__in=held).delete()
        return result.code

    def handle_place_order_submission(self, request: Any) -> Any:
        # Another tab may have changed the basket since it was reserved.
        if request.session.get("reserved") != self.statement(self.items()):
            return redirect("checkout:preview")
        return super().handle_place_order_submission(request)

    def handle_order_placement(self, *args: Any, **kwargs: Any) -> Any:
        self.request.session.pop("reserved", None)
        with transaction.atomic():
            return super().handle_order_placement(*args, **kwargs)


def on_line_saved(instance: Any, **kwargs: Any) -> None:
    """Rule 2: a payment goes through the outbox. So do the cancels of the dashboard."""
    Outbox.objects.create(number=instance.order.number)


post_save.connect(on_line_saved, "order.Line")


def follow_changes() -> None:
    """Rule 3: after any change, compare the order again."""
    position, _ = Position.objects.get_or_create()
    for change in (feed := qiang.changes(after=FeedPosition(position.cursor, position.history), types=["order.*"])):
        with transaction.atomic():
            Outbox.objects.create(number=change.order_id)
            Position.objects.update(cursor=feed.position.cursor, history=feed.position.history)


def work_through_outbox() -> None:
    for entry in Outbox.objects.all():
        try:
            # Oscar has an order only once it is paid.
            if order := Order.objects.filter(number=entry.number).first():
                settle(order)
            entry.delete()
        except QiangError as error:
            log.warning("cannot settle order %s, and will try again: %s", entry.number, error)


def settle(order: Any) -> None:
    lines = list(order.lines.all())
    paid, owed, sold = sale_lines(order.basket_id, lines), 0, Counter[str]()
    if paid:
        result = qiang.settle(order.number, paid.values())
        sold = Counter({it.promotion_id: it.quantity for it in result.sold})
        if result.order.state == "confirmed" and any(it.quantity > sold[it.promotion_id] for it in result.order.items):
            log.warning("order %s was exchanged in qiang; update it by hand", order.number)
            return
        owed = sum(it.total_cents or 0 for it in result.unsold)
    surplus = sold.copy()
    with transaction.atomic():
        for line in lines:
            units = 0 if line.status == "Cancelled" else line.quantity
            if item := paid.get(line):
                units = min(units, surplus[item.promotion_id])
                surplus[item.promotion_id] -= units
            elif not units:
                owed += int(line.line_price_incl_tax * 100)
            if line.num_allocated > units:
                line.stockrecord.cancel_allocation(line.num_allocated - units)
                order.lines.filter(pk=line.pk).update(num_allocated=units)
        Order.objects.filter(pk=order.pk, status="Paid").update(status="Settled")
    refund_up_to(order, owed)
    if keep := {sale: sold[sale] - units for sale, units in surplus.items() if units}:
        # The shop has cancelled these units. The feed reports this change, and the next run refunds them.
        qiang.change_order(order.number, items=keep, refund=True)
