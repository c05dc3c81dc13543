"""Payments by card or on delivery, and refunds. An Oscar shop has such a module with or without qiang."""

from typing import Any

from django.conf import settings
from django.db import transaction
from django.db.models.signals import pre_save
from oscar.apps.checkout.views import PaymentDetailsView
from oscar.apps.order.models import PaymentEventType
from oscar.apps.payment.exceptions import UnableToTakePayment
from oscar.apps.payment.models import Source, SourceType

from shop.provider import DeclinedError, Provider

provider = Provider(settings.PAYMENTS_FILE)
ON_DELIVERY = "Cash on delivery"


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


def keep_only(line: Any, units: int) -> int:
    """Refunds a line's units beyond this number, and restores their stock. Returns the units that the buyer keeps."""
    order, price = line.order, line.unit_price_incl_tax
    with transaction.atomic():
        refunded, _ = PaymentEventType.objects.get_or_create(name="Refunded")
        kept: int = line.quantity - line.payment_event_quantity(refunded)
        if kept > units:
            source = order.sources.get()
            # Without a charge, the refund only lowers what the courier collects.
            charged = range(0) if source.source_type.name == ON_DELIVERY else range(units, kept)
            # Each unit has its own idempotency key, so it is refunded once, even if this transaction is lost.
            for unit in charged:
                provider.refund(order.number, int(price * 100), idempotency_key=f"{order.number}/{line.pk}/{unit}")
            event = order.payment_events.create(event_type=refunded, amount=(kept - units) * price)
            event.line_quantities.create(line=line, quantity=kept - units)
            source.refund(event.amount)
            line.refresh_from_db(fields=["num_allocated"])
            line.cancel_allocation(kept - units)
    return min(kept, units)


def refund_cancelled_line(instance: Any, **kwargs: Any) -> None:
    """The dashboard's status "Cancelled" is this shop's refund button."""
    if instance.status == "Cancelled":
        keep_only(instance, 0)


pre_save.connect(refund_cancelled_line, "order.Line")
