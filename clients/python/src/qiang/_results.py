"""The results of the client's methods. The values of the HTTP API are in `_types`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from datetime import datetime
from typing import Any, ClassVar, Literal, Self

from ._base import Json, Model
from ._types import Order, Problem


def _set_pickled_state(self: Any, values: list[object]) -> None:
    """A pickle has the values in the order of the fields. An older one lacks the last fields, which have defaults."""
    for number, one in enumerate(fields(self)):
        object.__setattr__(self, one.name, values[number] if number < len(values) else one.default)


@dataclass(slots=True)
class GrantedItem:
    promotion_id: str
    quantity: int
    remaining: int
    price_cents: int | None
    currency: str | None


@dataclass(slots=True)
class Granted:
    """A granted grab. `replayed` means that an earlier attempt had been granted, which is a normal success.

    `changed` means that the order of a replayed `grab` has other items or another pin by now. `order` is the order as
    it is now, if it has changed, or if it existed before a `reserve`.
    """

    granted: ClassVar[Literal[True]] = True
    code: ClassVar[None] = None

    order_id: str
    replayed: bool
    pay_by: datetime
    items: list[GrantedItem]
    changed: bool = field(default=False, kw_only=True, compare=False)
    order: Order | None = field(default=None, kw_only=True, compare=False)

    @classmethod
    def from_json(cls, json: Json) -> Self:
        # This is the hot path, so it avoids `decode` and the slow constructor of a frozen class.
        items = [
            GrantedItem(i["promotion_id"], i["quantity"], i["remaining"], i.get("price_cents"), i.get("currency"))
            for i in json["items"]
        ]
        granted = cls(json["order_id"], json["replayed"], datetime.fromisoformat(json["pay_by"]), items)
        if order := json.get("order"):
            granted.changed, granted.order = json.get("changed", False), Order.from_json(order)
        return granted


@dataclass(frozen=True, slots=True)
class Line:
    """A sale line of a cart or of a payment. `total_cents` is the price of all its units, and needs `currency`.

    `sku_ids` are the SKUs that the line sells. A reserve or a grab is refused with `sku_mismatch` unless the promotion
    has each of them. None skips that check, and an empty list is an error. `settle` and `confirm` do not send them.
    """

    promotion_id: str
    quantity: int
    total_cents: int | None = None
    currency: str | None = None
    sku_ids: Sequence[str] | None = field(default=None, kw_only=True)

    def __post_init__(self) -> None:
        # A tuple keeps the line hashable. A string is one SKU, not a sequence of characters.
        if self.sku_ids is not None:
            sku_ids = (self.sku_ids,) if isinstance(self.sku_ids, str) else tuple(self.sku_ids)
            object.__setattr__(self, "sku_ids", sku_ids)


@dataclass(frozen=True, slots=True)
class Settlement:
    """The final result of a payment. `sold` and `unsold` each have at most one line for a promotion.

    Store the first result, and refund the totals of `unsold` once. A line without units is an overpayment.

    `unsold_reasons` has a code such as "key_limit" for the promotion of each unsold line. Newer nodes may add codes. It
    may be empty after a retry.
    """

    order: Order
    sold: tuple[Line, ...]
    unsold: tuple[Line, ...]
    unsold_reasons: Mapping[str, str] = field(default_factory=dict, kw_only=True, compare=False)


@dataclass(frozen=True, slots=True)
class Waiting(Model):
    """An order on a waiting list or in a draw. It holds no units, and is false in a condition.

    `position` counts from 1, and is None before a draw. `replayed` means that the order was waiting already.
    """

    granted: ClassVar[Literal[False]] = False
    code: ClassVar[Literal["order_waiting"]] = "order_waiting"

    order_id: str
    position: int | None
    replayed: bool

    def __bool__(self) -> Literal[False]:
        return False


@dataclass(frozen=True, slots=True)
class OrderUpdated:
    """A confirm, cancel or change that took effect."""

    ok: ClassVar[Literal[True]] = True
    code: ClassVar[None] = None

    order: Order


@dataclass(frozen=True, slots=True)
class Refusal(Problem):
    """A business refusal, such as `sold_out`. It is false in a condition."""

    granted: ClassVar[Literal[False]] = False
    ok: ClassVar[Literal[False]] = False

    def __bool__(self) -> Literal[False]:
        return False


@dataclass(frozen=True, slots=True)
class Attempt:
    """One attempt of a call.

    `operation` is "grab", "settle", "confirm", "cancel", or a route such as "GET /v1/orders/{id}". `node` and
    `request_id` are None if no node was tried. `status` is 0 without a usable response, and `code` is that of a
    node's error.
    """

    operation: str
    node: str | None
    request_id: str | None
    duration_s: float
    outcome: Literal["success", "rejected", "not_executed", "unknown"]
    status: int
    code: str


@dataclass(frozen=True, slots=True)
class FeedPosition:
    """A place in the change feed. Store both fields together.

    `cursor` may also be "0" for the oldest available change, or "now" for the end of the feed.
    """

    cursor: str = "0"
    history: str | None = None


# These have gained fields since 0.7.1. Python 3.11.2's `dataclass` would replace a `__setstate__` in the class's body.
for _class in (Line, Problem, Refusal):
    _class.__setstate__ = _set_pickled_state  # type: ignore[union-attr]
