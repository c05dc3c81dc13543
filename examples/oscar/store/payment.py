"""Payments by card or on delivery, and refunds. An Oscar shop has such a module with or without qiang."""

from decimal import Decimal
from fractions import Fraction
from typing import Any

from django.conf import settings
from django.db import transaction
from django.db.models.signals import pre_save
from oscar.apps.checkout.views import PaymentDetailsView
from oscar.apps.order.models import Order, PaymentEventType
from oscar.apps.payment.exceptions import UnableToTakePayment
from oscar.apps.payment.models import Source, SourceType

from shop.provider import DeclinedError, Provider

provider = Provider(settings.PAYMENTS_FILE)
ON_DELIVERY = "Cash on delivery"
PRICE_FIELDS = [
    f"{price}_{tax}"
    for price in ("unit_price", "line_price", "line_price_before_discounts")
    for tax in ("incl_tax", "excl_tax")
]


class CardPaymentView(PaymentDetailsView):
    def handle_payment(self, order_number: str, total: Any, **kwargs: Any) -> None:
        if "on_delivery" in self.request.POST:
            # The label is the card that qiang counts, and the order number stands in for it.
            kind, _ = SourceType.objects.get_or_create(name=ON_DELIVERY)
            due = Source(source_type=kind, label=order_number, currency=total.currency, amount_allocated=total.incl_tax)
            self.add_payment_source(due)
            return
        try:
            card = provider.charge(order_number, int(total.incl_tax * 100), self.request.POST.get("card", "good"))
        except DeclinedError:
            raise UnableToTakePayment("Your card was declined.") from None
        kind, _ = SourceType.objects.get_or_create(name="Card")
        source = Source(source_type=kind, label=card, currency=total.currency, amount_debited=total.incl_tax)
        self.add_payment_source(source)


def lock_order(order: Any) -> None:
    """Call it first in each transaction that refunds, so that the transaction reads what the last one has left."""
    Order.objects.select_for_update().get(pk=order.pk)


def kept_units(line: Any) -> int:
    refunded, _ = PaymentEventType.objects.get_or_create(name="Refunded")
    return int(line.quantity - line.payment_event_quantity(refunded))


def refund(order: Any, event_name: str, cents_by_key: dict[str, int]) -> Any:
    """Refunds each amount under its idempotency key, and returns the order's payment event."""
    source = order.sources.get()
    # Without a charge, the refund only lowers what the courier collects.
    if source.source_type.name != ON_DELIVERY:
        for key, cents in cents_by_key.items():
            provider.refund(order.number, cents, idempotency_key=f"{order.number}/{key}")

    amount = Decimal(sum(cents_by_key.values())) / 100
    source.refund(amount)
    event_type, _ = PaymentEventType.objects.get_or_create(name=event_name)
    return order.payment_events.create(event_type=event_type, amount=amount)


def unit_cents(line: Any) -> list[int]:
    """What the buyer has paid for each unit, after vouchers and with tax. They add up to the line's price exactly."""
    paid_cents = int(line.line_price_incl_tax * 100)
    return [(paid_cents + unit) // line.quantity for unit in range(line.quantity)]


def take_out(line: Any, units: int, cents_by_key: dict[str, int]) -> None:
    event = refund(line.order, "Refunded", cents_by_key)
    event.line_quantities.create(line=line, quantity=units)
    line.cancel_allocation(units)


def keep_only(line: Any, units: int) -> int:
    """Refunds a line's units beyond this number, and restores their stock. Returns the units that the buyer keeps."""
    with transaction.atomic():
        lock_order(line.order)
        # The dashboard saves this line afterwards, and must not restore units that another refund has just taken.
        line.refresh_from_db(fields=["num_allocated", "allocation_cancelled", *PRICE_FIELDS])

        kept = kept_units(line)
        if kept > units:
            # Each unit has its own idempotency key, so it is refunded once, even if this transaction is lost.
            shares = {f"{line.pk}/{unit}": cents for unit, cents in enumerate(unit_cents(line)) if units <= unit < kept}
            take_out(line, kept - units, shares)
    return min(kept, units)


def reprice(line: Any, units: int, factor: Fraction) -> int:
    """Leaves a line this many units at their real price, and refunds nothing. Returns the cents that it frees."""
    if not (kept := kept_units(line)):
        return 0

    paid_cents = sum(unit_cents(line)[:kept])
    for field in PRICE_FIELDS:
        setattr(line, field, Decimal(round(int(getattr(line, field) * 100) * factor)) / 100)
    line.save(update_fields=PRICE_FIELDS)
    if kept > units:
        take_out(line, kept - units, {})
    return paid_cents - sum(unit_cents(line)[: min(kept, units)])


def refund_overpayment(order: Any, cents: int) -> None:
    """A repeated call refunds nothing."""
    with transaction.atomic():
        lock_order(order)
        if not order.payment_events.filter(event_type__name="Overpayment refunded").exists():
            refund(order, "Overpayment refunded", {"overpayment": cents})


def refund_cancelled_line(instance: Any, **kwargs: Any) -> None:
    """The dashboard's status "Cancelled" is this shop's refund button."""
    if instance.status == "Cancelled":
        keep_only(instance, 0)


pre_save.connect(refund_cancelled_line, "order.Line")
