"""What a buyer reads after a refusal or a refund. Both example shops use the sentences of refusals.

Invariant: a sentence is true for every cause of its code. tests/shops/codes.py fails if a code has none.
"""

from collections.abc import Collection

from qiang import Line, Refusal

from .shortage import SHORTAGES, possible_units

FEWER_OR_NONE = "Please remove it from your cart. You can then add fewer units, or buy the rest."
NEW_NUMBER = "This order has ended. Please check out again."

# The page puts the product's title before a sentence that concerns a line.
REFUSALS = {
    # The line has lost its sale.
    "sold_out": "Sold out. Units may come back if other buyers do not pay.",
    "not_started": "Its sale has not started yet.",
    "stopped": "Its sale is paused.",
    "ended": "Its sale is over.",
    "deleted": "Its sale has been withdrawn.",
    "promotion_not_found": "Its sale is no longer available.",
    "channel_closed": "Its sale is not open on this website.",
    "draw_pending": "Its sale begins with a draw, which you cannot enter on this website.",
    "sku_mismatch": "This product is not part of the sale. Please check its price.",
    # The line stays, and she must act. The page cannot see when these causes end, so they are in the past tense.
    "order_limit": f"Your cart exceeded the sale's limit per order. {FEWER_OR_NONE}",
    "pin_limit": f"You would have exceeded the sale's limit per buyer. {FEWER_OR_NONE}",
    "ip_limit": f"Your network would have exceeded the sale's limit per IP address. {FEWER_OR_NONE}",
    "key_limit": f"Your cart exceeded the sale's limit per card. {FEWER_OR_NONE}",
    "unpaid_limit": "You had left too many orders of this sale unpaid. Please remove it from your cart.",
    "missing_key": "Its sale asked for details that this website does not collect. Please remove it from your cart.",
    "rate_limited": "The sale had too many checkouts at once. Please try again in a moment.",
    "price_changed": "The price has changed. Please check your cart.",
    "not_on_sale": "This product is sold only through a sale. Please remove it from your cart.",
    "out_of_stock": f"We had too few in stock. {FEWER_OR_NONE}",
    "stock_taken": f"Another buyer was quicker, and we had too few in stock. {FEWER_OR_NONE}",
    "cart_too_large": "One order cannot have so many different sale goods. Please remove some.",
    # These concern the whole order.
    "order_confirmed": "This order is already paid.",
    "order_returned": NEW_NUMBER,
    "order_mismatch": NEW_NUMBER,
    "order_waiting": NEW_NUMBER,
    "order_not_found": "We have no record of this order. Please check out again.",
    "stale_revision": "Another checkout of this cart came first. Please check out again.",
    "invalid_cart": "We cannot read your cart. Please remove its products, and add them again.",
    "declined": "Your card was declined, and nothing was charged.",
    "total_changed": "Your order's total has changed, and nothing was charged. Please check it before you pay.",
    "unavailable": "We could not reserve your sale goods just now. Please try again.",
}

LATE = "Your payment arrived after your reservation had expired"

REFUNDS = {
    "payment_too_low": "Your payment did not cover the price.",
    "payment_too_high": "The price was lower than what you paid.",
    "payment_too_late": f"{LATE}, and too late to renew it.",
    "currency_mismatch": "The sale's price is in another currency than your payment.",
    "no_price": "The sale had no price for these goods.",
    "not_held": "These goods were no longer reserved when your payment arrived. Their sale may have been called off.",
    "order_cancelled": "Your reservation was cancelled before your payment arrived.",
    "order_waiting": "Your order was still on a waiting list when your payment arrived.",
    "key_limit": "Your card would have exceeded the sale's limit.",
    "sold_out": f"{LATE}, and the sale had too few units left.",
    "order_limit": f"{LATE}, and your order exceeded the limit per order.",
    "pin_limit": f"{LATE}, and you would have exceeded the limit per buyer.",
    "ip_limit": f"{LATE}, and your network would have exceeded the limit per IP address.",
    "stopped": f"{LATE}, and the sale was paused.",
    "ended": f"{LATE}, and the sale had been called off.",
    "deleted": f"{LATE}, and the sale had been withdrawn.",
    # The shop's own reasons.
    "out_of_stock": "We had too few in stock when your payment arrived.",
    "taken_back": "Our staff have taken these goods back.",
    "cancelled_by_staff": "Our staff have cancelled this purchase.",
}


def refusal_sentence(code: str) -> str:
    """A newer qiang may add codes."""
    return REFUSALS.get(code, "We could not reserve these goods. Please remove them, or try again later.")


def refund_sentence(reason: str) -> str:
    """A newer qiang may add reasons, and a repeated settle has none."""
    return REFUNDS.get(reason, "We could not complete this purchase.")


def line_notes(lines: list[Line], sales: Collection[str], refusal: Refusal) -> dict[str, str]:
    """By SKU, the sentence for each line of the refused sales that cannot be reserved as it is."""
    if refusal.sku_id:
        return {refusal.sku_id: refusal_sentence(refusal.code)}

    wanted = {sku: line.quantity for line in lines if line.promotion_id in sales for sku in line.sku_ids or ()}
    if refusal.code not in SHORTAGES:
        return dict.fromkeys(wanted, refusal_sentence(refusal.code))

    units = possible_units(lines, sales, refusal)
    is_shared = any(units.values())
    return {sku: shortage_note(refusal.code, units[sku], is_shared) for sku in wanted if units[sku] < wanted[sku]}


def order_limit_note(limit: int | None) -> str:
    """Staff may have removed the limit since the refusal."""
    if limit is None:
        return refusal_sentence("order_limit")
    return f"Your cart exceeded the sale's limit of {limit} per order. {FEWER_OR_NONE}"


def shortage_note(code: str, units: int, is_shared: bool) -> str:
    if units:
        return f"The sale could give you only {units}, so we have reduced your cart."
    if code == "sold_out" and is_shared:
        return "The sale had too few units for your whole cart, so none was left for this product."
    return refusal_sentence(code)
