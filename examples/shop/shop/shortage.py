"""How many units a buyer can still have after a refusal. Both example shops reduce their carts with it.

Invariant: a line keeps the units that her order holds of its sale.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import replace

from qiang import ApiError, Availability, Line, Promotion, Refusal

# After these refusals, a buyer can have only the units that she holds, and those that remain.
SHORTAGES = (
    *("sold_out", "not_started", "ended", "stopped", "deleted"),
    *("promotion_not_found", "channel_closed", "draw_pending"),
)
# After these refusals, the cart needs a new order number.
USED_UP = ("order_returned", "order_confirmed", "order_mismatch", "order_waiting")


def as_refusal(result: Refusal | ApiError) -> Refusal:
    """Gives a failed reserve the code that its buyer needs. Raises an error that her cart has not caused."""
    if isinstance(result, Refusal):
        # A retry after a rate limit is useless if the sale has also sold out.
        return replace(result, code="sold_out") if result.sold_out else result

    problem = result.problem
    if problem.key:
        code = "missing_key"
    elif problem.field == "items":
        code = "cart_too_large"
    elif str(problem.field).endswith("promotion_id"):
        code = "invalid_cart"
    else:
        raise result
    return Refusal(problem.status, code, problem.detail, promotion_id=problem.promotion_id, order=problem.order)


def stopped_if_rate_is_zero(refusal: Refusal, offers: Iterable[Availability]) -> Refusal:
    """A rate limit of 0 refuses every retry, as a stop does. Only such a limit is a `reason` in the view."""
    closed = {offer.promotion_id for offer in offers if offer.reason == "rate_limited"}
    is_closed = refusal.code == "rate_limited" and refusal.promotion_id in closed
    return replace(refusal, code="stopped") if is_closed else refusal


def refused_sales(promotions: Iterable[Promotion], refusal: Refusal) -> set[str]:
    """A pool's refusal names the pool, and applies to all its members. The named promotion may no longer exist."""
    members = {it.promotion_id for it in promotions if refusal.promotion_id in (it.pools or ())}
    return members | {str(refusal.promotion_id)}


def possible_units(lines: list[Line], sales: Collection[str], refusal: Refusal) -> dict[str, int]:
    """By SKU, the units that she can have of the refused sales. The first lines get them."""
    items = refusal.order.items if refusal.order and refusal.order.state == "held" else ()
    held = Counter(
        {it.promotion_id: it.quantity for it in items if refusal.promotion_id in (it.promotion_id, *it.pools)}
    )
    refused = {sku: line for line in lines if line.promotion_id in sales for sku in line.sku_ids or ()}

    units = {}
    for sku, line in refused.items():
        units[sku] = min(line.quantity, held[line.promotion_id])
        held[line.promotion_id] -= units[sku]

    # A held unit that she no longer wants is free for another member of its pool.
    free = held.total() + (refusal.remaining or 0) if refusal.code == "sold_out" else 0
    for sku, line in refused.items():
        more = min(line.quantity - units[sku], free)
        units[sku] += more
        free -= more
    return units
