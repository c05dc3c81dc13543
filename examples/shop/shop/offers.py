"""Chooses the sale that the page shows for a product, from the client's view of the current sales.

Invariant: the view is in memory, so no page waits for qiang.
"""

from datetime import timedelta

from qiang import AsyncSalesView, Availability

from .catalogue import CURRENCY

# The shop's token sees a product's next sale however far away it is. Buyers see it only this long before its start.
PREVIEW = timedelta(hours=24)


def offers_of(sku: str, view: AsyncSalesView) -> list[Availability]:
    """The sales of a product that buyers may see, by start time."""
    horizon = view.server_time + PREVIEW
    own = [offer for offer in view.sales(sku) if offer.currency == CURRENCY]
    return [offer for offer in own if not offer.starts_at or offer.starts_at <= horizon]


def shown_offer(sku: str, view: AsyncSalesView) -> Availability | None:
    """The lowest price on sale, or else the next sale, or else the last one, which may be sold out."""
    own = offers_of(sku, view)
    coming = (offer for offer in own if offer.reason == "not_started")
    return view.best_offer(sku, CURRENCY) or next(coming, own[-1] if own else None)
