"""The cart that a browser submits. Each line has the price that the buyer saw, and the shop never charges another.

Invariant: the browser is not trusted. A usual price is checked here, and a sale price by qiang.
"""

from collections import Counter
from dataclasses import dataclass

import qiang

from .catalogue import CURRENCY, PRODUCTS
from .offers import offers_of

QUANTITY_MAX = 99
PRICE_CENTS_MAX = 10**9


@dataclass(frozen=True)
class Line:
    sku: str
    quantity: int
    price_cents: int
    # None for goods at the usual price, which qiang never sees.
    promotion_id: str | None


def parse_cart(body: object) -> list[Line]:
    """Raises ValueError unless the body is a list of lines with different products."""
    lines = [parse_line(line) for line in body] if isinstance(body, list) else []
    if not lines or len({line.sku for line in lines}) < len(lines):
        raise ValueError("a cart needs one line for each of its products")
    return lines


def parse_line(line: object) -> Line:
    match line:
        case {
            "sku": str(sku),
            "quantity": int(quantity),
            "price_cents": int(cents),
            "promotion_id": str() | None as sale,
        }:
            if sku in PRODUCTS and 1 <= quantity <= QUANTITY_MAX and 0 <= cents <= PRICE_CENTS_MAX:
                return Line(sku, quantity, cents, sale)
    raise ValueError(f"not a line of a cart: {line}")


def is_offered(line: Line, view: qiang.AsyncSalesView, reserved: list[Line]) -> bool:
    """Whether the line has its product's usual price, or names one of that product's sales."""
    if line.promotion_id is None:
        return line.price_cents == PRODUCTS[line.sku].usual_cents
    # A buyer keeps reserved units after their sale has ended.
    own = [other.promotion_id for other in reserved if other.sku == line.sku]
    return line.promotion_id in own + [offer.promotion_id for offer in offers_of(line.sku, view)]


def sale_lines(cart: list[Line]) -> list[qiang.Line]:
    return [
        qiang.Line(line.promotion_id, line.quantity, line.quantity * line.price_cents, CURRENCY)
        for line in cart
        if line.promotion_id
    ]


def sale_units(cart: list[Line]) -> Counter[str]:
    """The units of each promotion. Several products can share one."""
    return sum((Counter({line.promotion_id: line.quantity}) for line in cart if line.promotion_id), Counter[str]())
