"""The cart that a browser submits. Each line has the price that the buyer saw, and the shop never charges another.

Invariant: the browser is not trusted. A usual price is checked here. qiang checks a sale's price and its SKUs.
"""

from collections import Counter
from dataclasses import dataclass, replace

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
    # False if the promotion has no price. The catalogue's price then applies, and qiang gets no total.
    has_sale_price: bool = True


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
            if sku in PRODUCTS and 1 <= quantity <= QUANTITY_MAX and 0 <= cents <= PRICE_CENTS_MAX and sale != "":
                return Line(sku, quantity, cents, sale)
    raise ValueError(f"not a line of a cart: {line}")


def lacks_sale(line: Line) -> bool:
    return PRODUCTS[line.sku].is_sale_only and line.promotion_id is None


def checked(line: Line, view: qiang.AsyncSalesView, reserved: list[Line]) -> Line | None:
    """The line as the shop stores it, or None if the shop does not offer it."""
    product = PRODUCTS[line.sku]
    has_usual_price = line.price_cents == product.usual_cents
    if line.promotion_id is None:
        return line if has_usual_price and not lacks_sale(line) else None

    # An ended sale has left the view, but the order may still hold its units. For any other sale that the view lacks,
    # qiang gets the total, and so refuses a wrong price.
    has_price = {it.promotion_id: it.has_sale_price for it in reserved if it.sku == line.sku}
    has_price |= {it.promotion_id: it.price is not None for it in offers_of(product, view)}
    if not has_price.get(line.promotion_id, True):
        return replace(line, has_sale_price=False) if has_usual_price else None
    return line if product.is_sale_only or line.price_cents <= product.usual_cents else None


def has_other_price(line: Line, cart: list[Line]) -> bool:
    """qiang checks only the sum of a sale's lines. A buyer could make one of them dear, and then return it."""
    same_sale = [it for it in cart if it.promotion_id and it.promotion_id == line.promotion_id and it.has_sale_price]
    return any(it.price_cents != line.price_cents for it in same_sale)


def sale_lines(cart: list[Line]) -> list[qiang.Line]:
    return [
        qiang.Line(line.promotion_id, line.quantity, line.quantity * line.price_cents, CURRENCY, sku_ids=[line.sku])
        if line.has_sale_price
        else qiang.Line(line.promotion_id, line.quantity, sku_ids=[line.sku])
        for line in cart
        if line.promotion_id
    ]


def sale_units(cart: list[Line]) -> Counter[str]:
    """The units of each promotion. Several products can share one."""
    return sum((Counter({line.promotion_id: line.quantity}) for line in cart if line.promotion_id), Counter[str]())
