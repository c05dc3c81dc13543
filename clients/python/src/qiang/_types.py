# @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.
"""The values of the API. States and codes are strings, because a newer server may add some."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import TypedDict

from ._base import ChangeBase, Json, Model, PriceBase, ProblemBase


# An absent or null value means no limit.
@dataclasses.dataclass(frozen=True, slots=True)
class Limits(Model):
    #: Maximum units per order.
    per_order: int | None = None
    #: Maximum units across all held and confirmed orders of one pin (buyer account).
    per_pin: int | None = None
    #: Maximum units across all held and confirmed orders from one IP address.
    per_ip: int | None = None
    #: A pin with this many orders that expired unpaid gets no further orders.
    unpaid_per_pin: int | None = None
    #: IPv6 addresses that share a prefix of this length count as one ip. It is set to 64, a household's
    #: network, when the promotion gets `limits.per_ip` or `rate.per_ip` without it. If it is absent, each
    #: address counts separately.
    ipv6_prefix: int | None = None
    #: Maximum units for each value of a key, for up to four keys. A grab must carry every limited key.
    per_key: Mapping[str, int] | None = None
    #: If set, the limits per pin, ip and key count only the grants of this last period. If an order gets
    #: another value for a key, that value's period is counted back from the order's grant.
    period_ms: int | None = None
    #: Whether a buyer's own cancel of an unpaid order counts towards `unpaid_per_pin`.
    unpaid_counts_cancels: bool | None = None
    _: dataclasses.KW_ONLY
    #: Whether waiting orders count towards these limits. Defaults to true, and is shown only if false. If
    #: false, the limits are checked again when an order is served, and an account can have one order on each
    #: list.
    count_waiting: bool | None = None


# Rate limit: the number of grab attempts allowed per window. At least one of `attempts`, `per_pin` and `per_ip`
# is needed.
@dataclasses.dataclass(frozen=True, slots=True)
class Rate(Model):
    window_ms: int
    attempts: int | None = None
    #: Attempts of one pin. Its refusals do not count in `attempts`.
    per_pin: int | None = None
    #: Attempts from one IP address. Its refusals do not count in `attempts`.
    per_ip: int | None = None


@dataclasses.dataclass(frozen=True, slots=True)
class WaitingList(Model):
    #: The most waiting orders.
    max: int
    _: dataclasses.KW_ONLY
    #: Whether free units are kept for the first order until there are enough for it. Defaults to false, and is
    #: shown only if true. Orders that exceed a pool's total quantity are skipped. After eight such orders of
    #: decreasing size, the list may keep up to the eighth one's quantity, so a grab may get `sold_out` although
    #: the pool has spare units.
    strict: bool | None = None
    #: The payment timeout of a served order, in place of the promotion's. If it is set, a served order that
    #: stays unpaid does not count towards `unpaid_per_pin`.
    payment_timeout_ms: int | None = None


# Units that an exchange added to an item, at the price of that time.
@dataclasses.dataclass(frozen=True, slots=True)
class AddedUnits(Model):
    quantity: int
    price_cents: int | None
    currency: str | None
    at: datetime


@dataclasses.dataclass(frozen=True, slots=True)
class Item(Model):
    promotion_id: str
    quantity: int
    #: What one unit cost when it was granted, in minor units. Absent if the promotion had no price.
    price_cents: int | None
    #: ISO 4217 code.
    currency: str | None
    #: The units that exchanges added, which `quantity` includes.
    added: tuple[AddedUnits, ...] = ()
    _: dataclasses.KW_ONLY
    #: What was refunded for this item, in its currency. Only the priced items of an order have it.
    refunded_cents: int | None = dataclasses.field(default=None, compare=False)
    #: The pools that the item takes its units from. Absent if there are none.
    pools: tuple[str, ...] = dataclasses.field(default=(), compare=False)


# All that an order got back for a promotion in one currency, in minor units.
@dataclasses.dataclass(frozen=True, slots=True)
class Refund(Model):
    _: dataclasses.KW_ONLY
    promotion_id: str
    #: ISO 4217 code.
    currency: str
    refunded_cents: int


# An order that was cancelled before its grab arrived has no buyer and no items. After an erasure, `pin` and
# `ip` are null.
@dataclasses.dataclass(frozen=True, slots=True)
class Order(Model):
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
    #: The place on the waiting list, from 1. Null before a draw, and once the order has left the list.
    position: int | None = None
    #: Only if the order joined a waiting list: whether it entered the draw.
    draw_entry: bool | None = None
    #: Only if the order joined a waiting list: whether it was granted its units.
    served: bool | None = None
    _: dataclasses.KW_ONLY
    #: The time of payment. It stays after a refund.
    confirmed_at: datetime | None = dataclasses.field(default=None, compare=False)
    #: All refunds, including those of items that are no longer listed. Absent if there are none.
    refunds: tuple[Refund, ...] = dataclasses.field(default=(), compare=False)
    #: The items whose units the order's cancel took off sale. Absent if there are none.
    missing: tuple[str, ...] = dataclasses.field(default=(), compare=False)
    #: Only if the order joined a waiting list: when it did. Null once it is served.
    joined_at: datetime | None = dataclasses.field(default=None, compare=False)
    #: The highest revision that a grab with `replace` was granted. Absent if there was none.
    revision: int | None = dataclasses.field(default=None, compare=False)
    #: Present with `revision`. True if the order has expired or was emptied, and can be held again.
    reusable: bool | None = dataclasses.field(default=None, compare=False)


# An error, in the format of RFC 9457.
@dataclasses.dataclass(frozen=True, slots=True)
class Problem(ProblemBase):
    status: int
    #: A stable, machine-readable error code.
    code: str
    #: A human-readable explanation.
    detail: str
    #: The path of the invalid field or parameter, such as `items[0].quantity`.
    field: str | None = None
    #: The promotion that caused the refusal.
    promotion_id: str | None = None
    #: The promotion's remaining stock.
    remaining: int | None = None
    #: The existing order.
    order: Order | None = None
    #: Some of the orders that count towards the limit, or that prevent an erasure. For `ip_limit`, only admins
    #: get this list.
    orders: list[str] | None = None
    #: The current version.
    version: int | None = None
    #: The cursor after which the retained flows start.
    oldest: str | None = None
    #: The id of the current change feed.
    history: str | None = None
    #: The name of the key that is missing or has reached its limit.
    key: str | None = None
    _: dataclasses.KW_ONLY
    #: How long to wait before a retry. Unlike `Retry-After`, it is also in the results of a batch.
    retry_after_ms: int | None = dataclasses.field(default=None, compare=False)
    #: With `rate_limited`: present and true if the promotion is also sold out. Do not retry then.
    sold_out: bool | None = dataclasses.field(default=None, compare=False)
    #: With `price_changed`: what the line costs. Absent if it has no price in a single currency.
    total_cents: int | None = dataclasses.field(default=None, compare=False)
    #: The ISO 4217 code of `total_cents`.
    currency: str | None = dataclasses.field(default=None, compare=False)
    #: Names the request in the logs.
    request_id: str | None = dataclasses.field(default=None, compare=False)
    #: With `unavailable`: present if the cluster is healthy, but supports this request only after all its nodes
    #: are upgraded.
    required_protocol: int | None = dataclasses.field(default=None, compare=False)
    #: With `sku_mismatch`: the SKU that the promotion does not have.
    sku_id: str | None = dataclasses.field(default=None, compare=False)
    #: With `other_history`: the cluster was restored from the request's history, and names `shared_until` after
    #: its take-over.
    awaits_take_over: bool | None = dataclasses.field(default=None, compare=False)
    #: With `other_history` after a restore: the last cursor that names the same change in the request's history
    #: and in the current one.
    shared_until: str | None = dataclasses.field(default=None, compare=False)
    #: With `shared_until`: the cursor at which the restored changes end. It is greater only if the restore kept
    #: a part of the next log entry, whose changes have new cursors.
    restored_until: str | None = dataclasses.field(default=None, compare=False)


# Orders are ranked by ascending SHA-256 of the seed's bytes followed by the order id.
@dataclasses.dataclass(frozen=True, slots=True)
class Draw(Model):
    at: datetime
    #: The SHA-256 of the seed's bytes, in hexadecimal.
    commitment: str | None = None
    #: 32 bytes in hexadecimal. Null until the draw has taken place.
    seed: str | None = None


# In minor units of the currency. If both amounts are equal, the promotion has one price.
@dataclasses.dataclass(frozen=True, slots=True)
class Price(PriceBase):
    original_cents: int
    promotion_cents: int
    #: ISO 4217.
    currency: str


# Payments and refunds in one currency, in minor units.
@dataclasses.dataclass(frozen=True, slots=True)
class Revenue(Model):
    _: dataclasses.KW_ONLY
    #: ISO 4217 code.
    currency: str
    #: All payments, including those that were refunded later. An exchange moves a payment to the promotion of
    #: the new units.
    paid_cents: int
    refunded_cents: int


# `original + added == remaining + held + confirmed` at all times.
@dataclasses.dataclass(frozen=True, slots=True)
class Promotion(Model):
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
    #: The same as `original`.
    quantity: int
    #: Units added since creation. Negative if more were removed than added.
    added: int
    #: Units still available.
    remaining: int
    #: Units reserved by unpaid orders.
    held: int
    #: Units in paid orders.
    confirmed: int
    #: Total units granted.
    granted: int
    #: Total units returned.
    returned: int
    state: str
    current_price_cents: int | None
    #: Increases with every change to the terms, the quantity or the lifecycle.
    version: int
    created_at: datetime
    waiting_list: WaitingList | None = None
    draw: Draw | None = None
    #: The promotions whose stock and limits this one shares.
    pools: list[str] | None = None
    #: The smallest remainder of the promotion and its pools.
    available: int | None = None
    #: Orders on the waiting list. Absent without a list.
    waiting: int | None = None
    _: dataclasses.KW_ONLY
    #: Units offered at creation.
    original: int | None = dataclasses.field(default=None, compare=False)
    #: Attempts in the current rate-limit window.
    attempts: int | None = dataclasses.field(default=None, compare=False)
    #: Payments and refunds at the prices paid, for each currency. The units that members take from a pool bring
    #: the pool no revenue.
    revenue: tuple[Revenue, ...] | None = dataclasses.field(default=None, compare=False)
    #: Whether `revenue` may lack payments from before an upgrade, or exceeds 2^63 - 1 cents.
    revenue_incomplete: bool | None = dataclasses.field(default=None, compare=False)
    price_state: str | None = dataclasses.field(default=None, compare=False)
    shard: int | None = dataclasses.field(default=None, compare=False)
    #: The quantity of the last import that corrected it. Absent otherwise.
    imported_quantity: int | None = dataclasses.field(default=None, compare=False)
    #: Only in reads, and only while units are kept.
    kept: Kept | None = dataclasses.field(default=None, compare=False)
    #: Only in the response to a creation or a change: what is valid, but probably not meant. Later versions may
    #: add codes to these: `price_above_original`, `price_near_zero`, `strict_without_per_order`, `key_added`
    #: and `no_ipv6_prefix`.
    warnings: tuple[str, ...] = dataclasses.field(default=(), compare=False)
    #: Only in the response to a creation or a change: the pools that keep the promotion from selling, if any
    #: do.
    pool_warnings: tuple[PoolWarning, ...] = dataclasses.field(default=(), compare=False)
    #: When it was called off. Only while it is `ended`.
    called_off_at: datetime | None = dataclasses.field(default=None, compare=False)
    #: Whether a grab of one unit would be granted, as in its availability. A member of a pool lacks this field
    #: until an upgrade is complete.
    buyable: bool | None = dataclasses.field(default=None, compare=False)
    #: The error code that such a grab would get. Null if `buyable`.
    reason: str | None = dataclasses.field(default=None, compare=False)
    #: Every reason why nobody can buy, in the order in which a grab meets them.
    obstacles: tuple[Obstacle, ...] = dataclasses.field(default=(), compare=False)


@dataclasses.dataclass(frozen=True, slots=True)
class Availability(Model):
    promotion_id: str
    state: str
    #: Units still available.
    remaining: int
    price_state: str
    current_price_cents: int | None
    #: ISO 4217.
    currency: str | None
    starts_at: datetime | None
    ends_at: datetime | None
    #: When this body was created.
    server_time: datetime
    #: The smallest remainder of the promotion and its pools.
    available: int | None = None
    _: dataclasses.KW_ONLY
    #: Whether a grab of one unit would be granted, unless a purchase limit or a rate limit above 0 refuses it.
    buyable: bool | None = dataclasses.field(default=None, compare=False)
    #: The error code that such a grab would get from the promotion or a pool: `not_started`, `ended`,
    #: `stopped`, `deleted`, `channel_closed`, `draw_pending`, `sold_out`, `rate_limited` if the rate limit is
    #: 0, or `promotion_not_found` if a pool was purged. In a stale response, and while the cluster waits for
    #: its take-over, `unavailable` unless one of these applies. Null if `buyable`.
    reason: str | None = dataclasses.field(default=None, compare=False)
    #: Whether a grab with `wait` can join the waiting list or enter the draw.
    waiting_list_open: bool | None = dataclasses.field(default=None, compare=False)
    #: The time of the draw, if the promotion has one.
    draw_at: datetime | None = dataclasses.field(default=None, compare=False)
    #: Both amounts. Null if the promotion has no price, or if a caller without a token may not see it yet.
    price: Price | None = dataclasses.field(default=None, compare=False)
    #: All units of the sale, sold or not.
    total_quantity: int | None = dataclasses.field(default=None, compare=False)
    #: The most units for one buyer: the lowest `per_pin` of the promotion and its pools. Null if there is no
    #: such limit.
    limit_per_pin: int | None = dataclasses.field(default=None, compare=False)
    #: True if the node has no leader, so the fields may be out of date. Only lists can be stale.
    stale: bool | None = dataclasses.field(default=None, compare=False)
    #: In a list, the requested SKUs under which the promotion was found. Absent from `/v1/availability`.
    sku_ids: tuple[str, ...] = dataclasses.field(default=(), compare=False)


# Remaining units that no grab can take, because they are kept for waiting orders.
@dataclasses.dataclass(frozen=True, slots=True)
class Kept(Model):
    _: dataclasses.KW_ONLY
    units: int
    #: The oldest order for which they are kept.
    order_id: str
    #: The promotion on whose list that order waits.
    promotion_id: str


# What one decision pays and refunds for a promotion, in minor units.
@dataclasses.dataclass(frozen=True, slots=True)
class Amount(Model):
    _: dataclasses.KW_ONLY
    promotion_id: str
    #: ISO 4217 code.
    currency: str
    paid_cents: int
    #: What the buyer gets back.
    refunded_cents: int
    #: Only for an exchange: the earlier payment that moves to this promotion, or away from it if negative. The
    #: buyer neither pays nor gets it.
    moved_cents: int | None = None


@dataclasses.dataclass(frozen=True, slots=True)
class CallOff(Model):
    _: dataclasses.KW_ONLY
    #: Also cancel paid orders. Defaults to false.
    refund: bool | None = None


@dataclasses.dataclass(frozen=True, slots=True)
class ChangeItem(Model):
    promotion_id: str
    #: The order's units. In `order.changed`, the units that it keeps.
    quantity: int | None
    #: In `order.returned` and `order.changed`: the units that this change released.
    released: int | None
    #: The unit price at the time of the grant.
    price_cents: int | None
    currency: str | None
    #: In `order.changed`: the units that this exchange added.
    taken: int | None = None
    #: The units that exchanges added, which `quantity` includes.
    added: tuple[AddedUnits, ...] = ()


@dataclasses.dataclass(frozen=True, slots=True)
class KeyHash(Model):
    _: dataclasses.KW_ONLY
    promotion_id: str
    name: str
    #: A salted hash of the value, in hexadecimal.
    hash: str


@dataclasses.dataclass(frozen=True, slots=True)
class PoolItem(Model):
    _: dataclasses.KW_ONLY
    #: The pool.
    promotion_id: str
    #: The items that take units from it.
    members: tuple[str, ...]
    quantity: int | None
    released: int | None = None
    taken: int | None = None


# One decision. Its other fields depend on its type. A fact that an older version did not record is null.
@dataclasses.dataclass(frozen=True, slots=True)
class Change(ChangeBase):
    #: Increases in commit order, also when compared as a string.
    cursor: str
    #: Later versions may add types.
    type: str
    at: datetime
    order_id: str | None
    promotion_id: str | None
    #: The buyer account after the change. Null if it was erased.
    pin: str | None
    #: Why units were released, or why the promotion was closed.
    reason: str | None
    #: Whether the order had been paid. `amounts` shows what the buyer gets back.
    paid: bool | None
    #: The payment deadline. In `order.changed`, null unless it changed.
    pay_by: datetime | None
    #: The items of the whole order.
    items: list[ChangeItem]
    raw: Json = dataclasses.field(repr=False)
    #: Only if the order joined a waiting list: whether it entered the draw.
    draw_entry: bool | None = None
    #: Only if the order joined a waiting list: whether it was granted its units.
    served: bool | None = None
    #: The name of the token that made the change, if the audit trail records it, or if the change is recovered.
    by: str | None = None
    #: In `buyer.erased`: up to 256 orders from which an account was removed.
    order_ids: list[str] | None = None
    #: The erased orders that the account had handed over. They keep their current `pin`.
    handed_over_ids: list[str] | None = None
    #: The erased orders that another account had grabbed. They keep their `granted_pin`.
    received_ids: list[str] | None = None
    _: dataclasses.KW_ONLY
    #: What the change adds to the revenue of promotions. Absent if it moves no money.
    amounts: tuple[Amount, ...] = dataclasses.field(default=(), compare=False)
    ip: str | None = dataclasses.field(default=None, compare=False)
    channel: str | None = dataclasses.field(default=None, compare=False)
    #: In `order.changed`: the previous buyer account, if the order was handed over.
    previous_pin: str | None = dataclasses.field(default=None, compare=False)
    #: Whether all released units are on sale again.
    restocked: bool | None = dataclasses.field(default=None, compare=False)
    #: Only for a cancel without restocking: the items whose units were taken off sale.
    missing: tuple[str, ...] = dataclasses.field(default=(), compare=False)
    #: In `order.returned`: the cancel arrived before the grab, so no units were released.
    before_grab: bool | None = dataclasses.field(default=None, compare=False)
    quantity: int | None = dataclasses.field(default=None, compare=False)
    add_quantity: int | None = dataclasses.field(default=None, compare=False)
    stopped: bool | None = dataclasses.field(default=None, compare=False)
    kind: int | None = dataclasses.field(default=None, compare=False)
    title: str | None = dataclasses.field(default=None, compare=False)
    sku_ids: tuple[str, ...] = dataclasses.field(default=(), compare=False)
    starts_at: datetime | None = dataclasses.field(default=None, compare=False)
    ends_at: datetime | None = dataclasses.field(default=None, compare=False)
    limits: Limits | None = dataclasses.field(default=None, compare=False)
    rate: Rate | None = dataclasses.field(default=None, compare=False)
    payment_timeout_ms: int | None = dataclasses.field(default=None, compare=False)
    #: Marks a call-off, whether it closes the promotion or finds it closed. The releases of its orders follow.
    call_off: CallOff | None = dataclasses.field(default=None, compare=False)
    #: Present and true if a new promotion has declared channels only because its request named no channels.
    default_channels: bool | None = dataclasses.field(default=None, compare=False)
    channels: tuple[str, ...] = dataclasses.field(default=(), compare=False)
    price: Price | None = dataclasses.field(default=None, compare=False)
    waiting_list: WaitingList | None = dataclasses.field(default=None, compare=False)
    draw: Draw | None = dataclasses.field(default=None, compare=False)
    #: The quantity of the last import that corrected it. Absent otherwise.
    imported_quantity: int | None = dataclasses.field(default=None, compare=False)
    #: The promotions whose stock and limits this one shares.
    pools: tuple[str, ...] = dataclasses.field(default=(), compare=False)
    #: In `order.waiting`: 16 hexadecimal digits that increase with the time of arrival. All zeros for an order
    #: that entered a draw.
    ticket: str | None = dataclasses.field(default=None, compare=False)
    #: In `order.changed`: 1 if the change moved a waiting order to the front of its list. Otherwise absent.
    position: int | None = dataclasses.field(default=None, compare=False)
    #: The units that the items take from pools.
    pool_items: tuple[PoolItem, ...] = dataclasses.field(default=(), compare=False)
    #: The order's limited keys, when it is granted or joins a list. In `order.changed`, only the keys that were
    #: added or got another value.
    key_hashes: tuple[KeyHash, ...] = dataclasses.field(default=(), compare=False)
    #: In `order.granted`: present and true if the order had expired or was emptied, and is held again.
    again: bool | None = dataclasses.field(default=None, compare=False)
    #: Present and true if a call-off refuses the late payments of all earlier orders, before or after
    #: `ends_at`.
    after_end: bool | None = dataclasses.field(default=None, compare=False)
    #: Present and true if a new promotion has `limits.ipv6_prefix` only because its request set a limit per IP
    #: address.
    default_ipv6_prefix: bool | None = dataclasses.field(default=None, compare=False)
    #: Present and true if a recovery has repeated a change that the cluster had lost. The change may or may not
    #: have been delivered before, so skip it if you have the same type for the same order. In
    #: `order.confirmed`, `at` is then the time of the payment.
    recovered: bool | None = dataclasses.field(default=None, compare=False)


@dataclasses.dataclass(frozen=True, slots=True)
class AvailabilityList(Model):
    _: dataclasses.KW_ONLY
    #: Sorted by start time. Unknown ids and SKUs without a promotion add nothing.
    promotions: tuple[Availability, ...]
    #: True if the node has no leader. The list may then be out of date, and nothing is buyable.
    stale: bool
    #: When this body was created.
    server_time: datetime


# A pool that keeps a promotion from selling.
@dataclasses.dataclass(frozen=True, slots=True)
class PoolWarning(Model):
    _: dataclasses.KW_ONLY
    pool: str
    #: `stopped`, `ended` or `deleted`: the pool's state when the promotion starts, or now if it has started.
    #: `not_started`: the promotion ends before the pool starts. Later versions may add codes.
    code: str


# A reason why nobody can buy from a promotion.
@dataclasses.dataclass(frozen=True, slots=True)
class Obstacle(Model):
    _: dataclasses.KW_ONLY
    #: The error code that a grab gets for this reason. `rate_limited` means a rate limit of 0, and
    #: `promotion_not_found` a purged pool. Later versions may add codes.
    code: str
    #: The pool that causes it. Absent if no pool does.
    pool: str | None = None
    #: The start for `not_started`, and the draw for `draw_pending`.
    until: datetime | None = None
    #: Only with `sold_out`, and only if units remain that are all kept for waiting orders.
    kept: bool | None = None


# The settings of a promotion that can be changed.
class PromotionTerms(TypedDict, total=False):
    #: At most 512 bytes.
    title: str
    starts_at: datetime | None
    ends_at: datetime | None
    limits: Limits
    rate: Rate | None
    #: How long an unpaid order is held. Defaults to 1,200,000.
    payment_timeout_ms: int
    #: Defaults to the built-in channels and those that are declared at present.
    channels: Sequence[str]
    price: Price | None
    waiting_list: WaitingList | None
    #: Needs `waiting_list`.
    draw: Draw
    #: Promotions without pools, whose stock and limits this one shares.
    pools: Sequence[str] | None
