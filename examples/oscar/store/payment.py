"""Card payments through the mock provider. An Oscar shop has such a module with or without qiang."""

from decimal import Decimal
from typing import Any

from django.conf import settings
from oscar.apps.checkout.views import PaymentDetailsView
from oscar.apps.payment.exceptions import UnableToTakePayment
from oscar.apps.payment.models import Source, SourceType

from shop.provider import Provider

provider = Provider(settings.PAYMENTS_FILE)


class CardPaymentView(PaymentDetailsView):
    def handle_payment(self, order_number: str, total: Any, **kwargs: Any) -> None:
        if self.request.POST.get("card") == "declined":
            raise UnableToTakePayment("Your card was declined.")
        provider.charge(order_number, int(total.incl_tax * 100))
        card, _ = SourceType.objects.get_or_create(name="Card")
        self.add_payment_source(Source(source_type=card, currency=total.currency, amount_debited=total.incl_tax))


def refund_up_to(order: Any, cents: int) -> None:
    """Refunds the difference between `cents` and the order's earlier refunds."""
    provider.refund_up_to(order.number, cents)
    source = order.sources.get()
    if (amount := Decimal(cents) / 100 - source.amount_refunded) > 0:
        source.refund(amount)
