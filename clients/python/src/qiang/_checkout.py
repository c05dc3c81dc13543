"""The rules of `reserve` and `settle`, without any IO."""

import dataclasses
import time
from collections.abc import Iterable, Mapping

from ._base import Json, decode
from ._codes import Code
from ._encoding import encode_items
from ._errors import ApiError, OutcomeUnknownError, invalid_request
from ._results import Line, OrderUpdated, Refusal, Settlement
from ._types import Item, Order

# A line is refused at most for its units, its stock, and its price after each. The rest allows for concurrent changes.
STEPS_PER_LINE = 4
STEPS_SPARE = 8

Lines = Iterable[Line] | Mapping[str, int]

_last_revision = 0


def next_revision() -> int:
    """The time in microseconds. It increases even if the clock does not."""
    global _last_revision
    _last_revision = revision = max(time.time_ns() // 1000, _last_revision + 1)
    return revision


def to_lines(items: Lines) -> list[Line]:
    return [Line(*item) for item in items.items()] if isinstance(items, Mapping) else list(items)


def to_paid_lines(items: Lines) -> list[Line]:
    """Only a grab checks SKUs, and an older node would reject a payment that names them."""
    return [Line(line.promotion_id, line.quantity, line.total_cents, line.currency) for line in to_lines(items)]


def grab_items(items: Lines) -> list[Json] | list[Line]:
    # A mapping needs no `Line`s, which are slow to build and to encode.
    return encode_items(items) if isinstance(items, Mapping) else list(items)


def settlement_of(json: Json, request_id: str | None) -> Settlement:
    """Decodes the response to a `settle`. A missing list must not read as nothing to refund."""
    try:
        sold, unsold = (tuple(decode(Line, line) for line in json[name]) for name in ("sold", "unsold"))
        reasons = dict(json.get("unsold_reasons") or {})
        return Settlement(Order.from_json(json["order"]), sold, unsold, unsold_reasons=reasons)
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise OutcomeUnknownError("the response is malformed", request_id=request_id) from error


class Payment:
    """Settles with confirms and a cancel, for a cluster that lacks the request `settle`.

    It confirms as much of the paid lines as possible, and cancels the order if that is nothing.
    """

    def __init__(self, order_id: str, paid: dict[str, Line]) -> None:
        self._order_id = order_id
        self._paid = paid
        self._wanted = dict(self._paid)
        self._steps_left = STEPS_PER_LINE * len(self._paid) + STEPS_SPARE

    def request(self) -> tuple[str, Json]:
        if self._wanted:
            return "confirm", {"order_id": self._order_id, "items": list(self._wanted.values())}
        # Without `refund`, a cancel leaves a confirmed order alone.
        return "cancel", {"order_id": self._order_id, "reason": "downstream"}

    def advance(self, result: OrderUpdated | Refusal) -> Settlement | None:
        """Takes the result of the request. Returns None while the order is not final."""
        if isinstance(result, OrderUpdated):
            return self._settlement(result.order)
        if result.code == Code.ORDER_CONFIRMED:
            if result.order:
                return self._settlement(result.order)
            self._wanted = dict(self._paid)
        elif result.code in (Code.ORDER_RETURNED, Code.ORDER_WAITING):
            self._wanted.clear()
        else:
            self._reduce(result)
        self._steps_left -= 1
        if not self._steps_left:
            raise OutcomeUnknownError("the order keeps changing, and is not final", request_id=result.request_id)
        return None

    def _reduce(self, refusal: Refusal) -> None:
        if refusal.status != 409 or not refusal.order or not refusal.promotion_id:
            raise ApiError(refusal)
        items = {item.promotion_id: item for item in refusal.order.items}
        in_pool = [name for name in self._wanted if name in items and refusal.promotion_id in items[name].pools]
        name = refusal.promotion_id if refusal.promotion_id in self._wanted or not in_pool else in_pool[-1]
        if not (line := self._wanted.get(name)):
            raise ApiError(refusal)
        total, quantity = refusal.total_cents, 0
        if refusal.code == Code.NOT_HELD and name in items:
            quantity = items[name].quantity
        elif refusal.code == Code.SOLD_OUT:
            quantity = refusal.remaining or 0
        if 0 < quantity < line.quantity:
            # The whole total stays, because the remaining units may cost more than their share.
            self._wanted[name] = dataclasses.replace(line, quantity=quantity)
        elif total is not None and refusal.currency == line.currency and total < (line.total_cents or 0):
            self._wanted[name] = dataclasses.replace(line, total_cents=total)
        else:
            del self._wanted[name]

    def _settlement(self, order: Order) -> Settlement:
        # A returned order still lists its last items.
        confirmed = {item.promotion_id: item for item in order.items if order.state == "confirmed"}
        sold, unsold = [], []
        for paid in self._paid.values():
            part = _sold_part(paid, confirmed.get(paid.promotion_id))
            rest = paid.total_cents and paid.total_cents - (part.total_cents or 0)
            if part.quantity:
                sold.append(part)
            if part.quantity < paid.quantity or rest:
                unsold.append(Line(paid.promotion_id, paid.quantity - part.quantity, rest, paid.currency))
        return Settlement(order, tuple(sold), tuple(unsold))


def summed(lines: list[Line]) -> dict[str, Line]:
    if not lines or any(line.quantity < 1 for line in lines):
        raise invalid_request("a payment needs at least one item, and each item at least one unit")
    sums: dict[str, Line] = {}
    for line in lines:
        before = sums.get(line.promotion_id) or _part(line, 0)
        if before.currency != line.currency or (line.total_cents is None) != (line.currency is None):
            raise invalid_request("the items of a promotion need totals in one currency, or neither")
        total = None if line.total_cents is None else line.total_cents + (before.total_cents or 0)
        sums[line.promotion_id] = Line(line.promotion_id, before.quantity + line.quantity, total, line.currency)
    return sums


def _part(line: Line, quantity: int) -> Line:
    total = line.total_cents and line.total_cents * quantity // line.quantity
    return Line(line.promotion_id, quantity, total, line.currency)


def _sold_part(paid: Line, item: Item | None) -> Line:
    """Its total is the confirmed value. Without a price in the paid currency, it is its share of the payment."""
    part = _part(paid, min(paid.quantity, item.quantity if item else 0))
    if not (item and part.quantity and paid.total_cents) or item.price_cents is None or item.currency != paid.currency:
        return part
    value = item.quantity * item.price_cents
    value += sum(units.quantity * ((units.price_cents or 0) - item.price_cents) for units in item.added)
    return dataclasses.replace(part, total_cents=min(paid.total_cents, value * part.quantity // item.quantity))
