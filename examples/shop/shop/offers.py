"""Chooses a product's sale, from the client's view of the current sales. docs/guides/product-pages.md explains it.

Invariant: the view is in memory, so no page waits for qiang.
"""

from datetime import timedelta

from qiang import AsyncSalesView, Availability

from .catalogue import CURRENCY, Product

# The shop's token sees a product's next sale however far away it is. Buyers see it only this long before its start.
PREVIEW = timedelta(hours=24)
# An ended sale leaves the view. If only its pool has ended, been deleted or been purged, it stays with such a reason.
POOL_IS_OVER = ("ended", "deleted", "promotion_not_found")


def suits(offer: Availability, product: Product) -> bool:
    """An ordinary product ignores a sale that has no price, or that costs more than the catalogue."""
    if not offer.price:
        return product.is_sale_only
    return offer.currency == CURRENCY and (product.is_sale_only or offer.price.promotion_cents <= product.usual_cents)


def awaits_draw(offer: Availability, view: AsyncSalesView) -> bool:
    """The shop cannot enter a draw, so it ignores such a sale. Before the start or in an outage, `reason` differs."""
    return offer.reason == "draw_pending" or (offer.draw_at is not None and offer.draw_at > view.server_time)


def offers_of(product: Product, view: AsyncSalesView) -> list[Availability]:
    """The sales of a product that buyers may see, by start time."""
    horizon = view.server_time + PREVIEW
    own = [offer for offer in view.sales(product.sku) if suits(offer, product) and not awaits_draw(offer, view)]
    return [offer for offer in own if not offer.starts_at or offer.starts_at <= horizon]


def current_offer(product: Product, view: AsyncSalesView) -> Availability | None:
    """The sale through which the product goes into a cart."""
    if product.is_sale_only:
        return next((offer for offer in offers_of(product, view) if offer.buyable), None)
    offer = view.best_offer(product.sku, CURRENCY)
    return offer if offer and suits(offer, product) and not awaits_draw(offer, view) else None


def shown_offer(product: Product, view: AsyncSalesView) -> Availability | None:
    """The current sale, or else the next sale, or else the last one, which may be sold out."""
    own = [offer for offer in offers_of(product, view) if offer.reason not in POOL_IS_OVER]
    coming = (offer for offer in own if offer.reason == "not_started")
    return current_offer(product, view) or next(coming, own[-1] if own else None)
