"""The rules of `reserve` and `settle`, without any IO."""

import time
from collections.abc import Iterable, Mapping

from ._base import Json, decode
from ._encoding import encode_items
from ._errors import OutcomeUnknownError, invalid_request
from ._results import Line, Settlement
from ._types import Order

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


def summed(lines: list[Line]) -> dict[str, Line]:
    if not lines or any(line.quantity < 1 for line in lines):
        raise invalid_request("a payment needs at least one item, and each item at least one unit")
    sums: dict[str, Line] = {}
    for line in lines:
        before = sums.get(line.promotion_id) or Line(line.promotion_id, 0, 0, line.currency)
        if before.currency != line.currency or (line.total_cents is None) != (line.currency is None):
            raise invalid_request("the items of a promotion need totals in one currency, or neither")
        total = None if line.total_cents is None else line.total_cents + (before.total_cents or 0)
        sums[line.promotion_id] = Line(line.promotion_id, before.quantity + line.quantity, total, line.currency)
    return sums
