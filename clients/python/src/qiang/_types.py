"""The values of the API. States, reasons and codes are strings, because a newer server may add some."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, ClassVar, Literal, Self, TypedDict, TypeVar

Json = dict[str, Any]
T = TypeVar("T")

_CHANGE_TYPES = {
    *(f"order.{name}" for name in ("waiting", "granted", "confirmed", "returned", "changed")),
    *(f"promotion.{name}" for name in ("created", "changed", "closed", "called_off")),
    "buyer.erased",
}


def _build(cls: type[T], json: Json, **converted: Any) -> T:
    """Copies the known fields, and parses those that are annotated as times."""
    for field in dataclasses.fields(cls):  # type: ignore[arg-type]
        value = json.get(field.name)
        if field.name not in converted:
            is_time = value is not None and str(field.type).startswith("datetime")
            converted[field.name] = datetime.fromisoformat(str(value)) if is_time else value
    return cls(**converted)


@dataclass(frozen=True, slots=True)
class AddedUnits:
    """Units that an exchange added to an item, at the price of that time. The item's `quantity` includes them."""

    quantity: int
    price_cents: int | None
    currency: str | None
    at: datetime


@dataclass(frozen=True, slots=True)
class Item:
    promotion_id: str
    quantity: int
    price_cents: int | None
    currency: str | None
    added: tuple[AddedUnits, ...] = ()
    refunded_cents: int | None = None
    pools: tuple[str, ...] = ()

    @classmethod
    def from_json(cls, json: Json) -> Self:
        return _build(cls, json, added=_build_all(AddedUnits, json, "added"), pools=tuple(json.get("pools", ())))


@dataclass(frozen=True, slots=True)
class Refund:
    """What an order has had refunded for one promotion in one currency, also if it lists no such item any more."""

    promotion_id: str
    currency: str
    refunded_cents: int


@dataclass(frozen=True, slots=True)
class Revenue:
    """The payments and refunds of a promotion in one currency."""

    currency: str
    paid_cents: int
    refunded_cents: int


@dataclass(frozen=True, slots=True)
class Amount:
    """What one change has added to the revenue of a promotion."""

    promotion_id: str
    currency: str
    paid_cents: int
    refunded_cents: int


def _build_all(cls: type[T], json: Json, name: str) -> tuple[T, ...]:
    return tuple(_build(cls, element) for element in json.get(name) or ())


@dataclass(slots=True)
class GrantedItem:
    promotion_id: str
    quantity: int
    remaining: int
    price_cents: int | None
    currency: str | None


@dataclass(slots=True)
class Granted:
    """A granted grab. `replayed` means that an earlier attempt had been granted, which is a normal success."""

    granted: ClassVar[Literal[True]] = True
    code: ClassVar[None] = None

    order_id: str
    replayed: bool
    pay_by: datetime
    items: list[GrantedItem]

    @classmethod
    def from_json(cls, json: Json) -> Self:
        # This is the hot path, so it avoids `_build` and the slow constructor of a frozen class.
        items = [
            GrantedItem(i["promotion_id"], i["quantity"], i["remaining"], i.get("price_cents"), i.get("currency"))
            for i in json["items"]
        ]
        return cls(json["order_id"], json["replayed"], datetime.fromisoformat(json["pay_by"]), items)


@dataclass(frozen=True, slots=True)
class Waiting:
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

    @classmethod
    def from_json(cls, json: Json) -> Self:
        return _build(cls, json)


@dataclass(frozen=True, slots=True)
class Order:
    """An order that was cancelled before its grab has no buyer and no items. An erased buyer has no `pin` or `ip`.

    `draw_entry` and `served` are None unless the order joined a waiting list. `position` is its place on that list.
    """

    order_id: str
    state: str
    pin: str | None
    ip: str | None
    channel: str | None
    items: list[Item]
    granted_at: datetime | None
    pay_by: datetime | None
    closed_at: datetime | None
    reason: str | None
    position: int | None = None
    draw_entry: bool | None = None
    served: bool | None = None
    confirmed_at: datetime | None = None
    refunds: tuple[Refund, ...] = ()

    @classmethod
    def from_json(cls, json: Json) -> Self:
        items = [Item.from_json(item) for item in json["items"]]
        return _build(cls, json, items=items, refunds=_build_all(Refund, json, "refunds"))


@dataclass(frozen=True, slots=True)
class OrderUpdated:
    """A confirm, cancel or change that took effect."""

    ok: ClassVar[Literal[True]] = True
    code: ClassVar[None] = None

    order: Order


@dataclass(frozen=True, slots=True)
class Problem:
    """An error response. `code` is empty if it came from something else than a node, such as a gateway.

    `retry_after_ms` is the wait after `rate_limited`. `request_id` names the request in the logs of the node.
    """

    status: int
    code: str
    detail: str
    field: str | None = None
    promotion_id: str | None = None
    remaining: int | None = None
    order: Order | None = None
    orders: list[str] | None = None
    version: int | None = None
    oldest: str | None = None
    history: str | None = None
    key: str | None = None
    retry_after_ms: int | None = None
    request_id: str | None = None

    def __str__(self) -> str:
        return f"{self.status} {self.code}: {self.detail}" if self.status else self.detail

    @classmethod
    def from_json(cls, status: int, json: Json) -> Self:
        order = Order.from_json(json["order"]) if json.get("order") else None
        return _build(cls, json, status=status, detail=json.get("detail", ""), order=order)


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

    `operation` is "grab", "confirm", "cancel", or a route such as "GET /v1/orders/{id}". `node` and `request_id` are
    None if no node was tried. `status` is 0 without a usable response, and `code` is that of a node's error.
    """

    operation: str
    node: str | None
    request_id: str | None
    duration_s: float
    outcome: Literal["success", "rejected", "not_executed", "unknown"]
    status: int
    code: str


@dataclass(frozen=True, slots=True)
class Limits:
    per_order: int | None = None
    per_pin: int | None = None
    per_ip: int | None = None
    unpaid_per_pin: int | None = None
    ipv6_prefix: int | None = None
    per_key: Mapping[str, int] | None = None
    period_ms: int | None = None
    unpaid_counts_cancels: bool | None = None


@dataclass(frozen=True, slots=True)
class Rate:
    """Attempts per window: of all callers, of one account, and of one IP address. At least one is needed."""

    window_ms: int
    attempts: int | None = None
    per_pin: int | None = None
    per_ip: int | None = None


@dataclass(frozen=True, slots=True)
class WaitingList:
    max: int


@dataclass(frozen=True, slots=True)
class Draw:
    """The server chooses `commitment` and `seed`, and reveals the seed after the draw. Only `at` is sent."""

    at: datetime
    commitment: str | None = None
    seed: str | None = None


@dataclass(frozen=True, slots=True)
class Price:
    original_cents: int
    promotion_cents: int
    currency: str

    @classmethod
    def single(cls, cents: int, currency: str) -> Self:
        """A price without a higher original price."""
        return cls(cents, cents, currency)


class PromotionTerms(TypedDict, total=False):
    """The keyword arguments that create or change a promotion. Times need a time zone. `None` removes a value."""

    title: str
    starts_at: datetime | None
    ends_at: datetime | None
    limits: Limits
    rate: Rate | None
    payment_timeout_ms: int
    channels: Sequence[str]
    price: Price | None
    waiting_list: WaitingList | None
    draw: Draw
    pools: Sequence[str] | None


@dataclass(frozen=True, slots=True)
class Promotion:
    """`available` is the smallest remainder of the promotion and its pools. `waiting` counts its waiting orders.

    `revenue_incomplete` means that `revenue` lacks some older orders. Both are None if the node reports no revenue.
    """

    promotion_id: str
    kind: int
    title: str
    sku_ids: list[str]
    starts_at: datetime | None
    ends_at: datetime | None
    limits: Limits
    rate: Rate | None
    payment_timeout_ms: int
    channels: list[str]
    price: Price | None
    quantity: int
    added: int
    remaining: int
    held: int
    confirmed: int
    granted: int
    returned: int
    state: str
    current_price_cents: int | None
    version: int
    created_at: datetime
    waiting_list: WaitingList | None = None
    draw: Draw | None = None
    pools: list[str] | None = None
    available: int | None = None
    waiting: int | None = None
    revenue: tuple[Revenue, ...] | None = None
    revenue_incomplete: bool | None = None

    @classmethod
    def from_json(cls, json: Json) -> Self:
        types = {"rate": Rate, "price": Price, "waiting_list": WaitingList, "draw": Draw}
        terms: Json = {name: _build(term, json[name]) for name, term in types.items() if json.get(name)}
        if "revenue" in json:
            terms["revenue"] = _build_all(Revenue, json, "revenue")
        return _build(cls, json, limits=_build(Limits, json["limits"]), **terms)


@dataclass(frozen=True, slots=True)
class Availability:
    """`buyable` says whether a grab of one unit would be granted, limits aside. If not, `reason` has its code.

    `waiting_list_open` says whether `grab_or_wait` could join the list or the draw. An older node leaves them None.
    """

    promotion_id: str
    state: str
    remaining: int
    price_state: str
    current_price_cents: int | None
    currency: str | None
    starts_at: datetime | None
    ends_at: datetime | None
    server_time: datetime
    available: int | None = None
    buyable: bool | None = None
    reason: str | None = None
    draw_at: datetime | None = None
    waiting_list_open: bool | None = None

    @classmethod
    def from_json(cls, json: Json) -> Self:
        return _build(cls, json)


@dataclass(frozen=True, slots=True)
class FeedPosition:
    """A place in the change feed. Store both fields together.

    `cursor` may also be "0" for the oldest available change, or "now" for the end of the feed.
    """

    cursor: str = "0"
    history: str | None = None


@dataclass(frozen=True, slots=True)
class ChangeItem:
    promotion_id: str
    quantity: int | None
    released: int | None
    price_cents: int | None
    currency: str | None
    taken: int | None = None
    added: tuple[AddedUnits, ...] = ()


@dataclass(frozen=True, slots=True)
class CallOff:
    """Marks the change that starts a call-off. `refund` means that paid orders are released too."""

    refund: bool


@dataclass(frozen=True, slots=True)
class Change:
    """An entry of the change feed. Fields that its type lacks are None. `raw` has all fields as they were sent.

    `by` names the token that made an audited change. The three lists of order ids belong to `buyer.erased`.
    """

    cursor: str
    type: str
    at: datetime
    order_id: str | None
    promotion_id: str | None
    pin: str | None
    reason: str | None
    paid: bool | None
    pay_by: datetime | None
    items: list[ChangeItem]
    raw: Json = dataclasses.field(repr=False)
    draw_entry: bool | None = None
    served: bool | None = None
    by: str | None = None
    order_ids: list[str] | None = None
    handed_over_ids: list[str] | None = None
    received_ids: list[str] | None = None
    amounts: tuple[Amount, ...] = ()
    call_off: CallOff | None = None

    @classmethod
    def from_json(cls, json: Json) -> Self:
        # A newer type may use the same field names for other things.
        known = json if json["type"] in _CHANGE_TYPES else {name: json[name] for name in ("cursor", "type", "at")}
        items = [_build(ChangeItem, i, added=_build_all(AddedUnits, i, "added")) for i in known.get("items", [])]
        call_off = _build(CallOff, known["call_off"]) if known.get("call_off") else None
        amounts = _build_all(Amount, known, "amounts")
        return _build(cls, known, items=items, amounts=amounts, call_off=call_off, raw=json)
