// Code generated: @generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT.

package qiang

import (
	"encoding/json"
	"time"
)

// The order id is the idempotency key: a retry with the same id and content returns the original result.
// Optional fields are not sent while they have their zero value.
type Grab struct {
	_ extensible

	OrderID string `json:"order_id"`

	Pin string `json:"pin"`

	// The buyer's IPv4 or IPv6 address. qiang trusts the value that the client sends.
	IP string `json:"ip"`

	Channel string `json:"channel"`

	// All items are granted, or none. Items for the same promotion are summed first.
	Items []Units `json:"items"`

	// Up to four keys of the buyer, such as a card or a device, for `limits.per_key`. Only salted hashes are
	// stored.
	Keys map[string]string `json:"keys,omitempty"`
}

// Optional fields are not sent while they have their zero value.
type Units struct {
	_ extensible

	PromotionID string `json:"promotion_id"`

	Quantity int64 `json:"quantity"`
}

// Optional fields are not sent while they have their zero value.
type Cancel struct {
	_ extensible

	Reason string `json:"reason"`

	// Cancel the order even if it is paid. Defaults to false.
	Refund bool `json:"refund,omitempty"`

	// The order's promotions. They allow cancelling an order whose grab has not arrived yet.
	PromotionIDs []string `json:"promotion_ids,omitempty"`
}

// The desired state of the order. Omitted fields are unchanged. Optional fields are not sent while they have
// their zero value.
type OrderChange struct {
	_ extensible

	// The quantities that the order keeps, with each promotion listed at most once. The other units of these items
	// are returned. A waiting order shrinks, and keeps its position.
	Items []Units `json:"items,omitempty"`

	// Return units even if the order is paid. Defaults to false.
	Refund bool `json:"refund,omitempty"`

	// Whether returned units go back on sale. Defaults to true. If false, they are subtracted from `added`.
	Restock *bool `json:"restock,omitempty"`

	// The new payment deadline, at most 30 days after the grab. It has no effect on a paid order.
	PayBy *time.Time `json:"pay_by,omitempty"`

	// The new buyer account. The limits of that account apply.
	Pin string `json:"pin,omitempty"`

	// Target quantities that may be larger or new. They are decided together with `items`, and name other
	// promotions.
	Take []Units `json:"take,omitempty"`

	// The buyer's keys, if a promotion in `take` limits a key that the order lacks.
	Keys map[string]string `json:"keys,omitempty"`

	// Swaps the units of a paid order one for one: the units in `take` get the prices of the released units. Their
	// promotion may have reached its end time. Defaults to false.
	KeepPrice *bool `json:"keep_price,omitempty"`

	// Moves a waiting order to the front of its list. It has no effect on an order that holds its units.
	Position int64 `json:"position,omitempty"`
}

// The settings of a promotion that can be changed. Optional fields are not sent while they have their zero
// value.
type Terms struct {
	_ extensible

	// At most 512 bytes.
	Title string `json:"title,omitempty"`

	StartsAt *time.Time `json:"starts_at,omitempty"`

	EndsAt *time.Time `json:"ends_at,omitempty"`

	Limits *Limits `json:"limits,omitempty"`

	Rate *Rate `json:"rate,omitempty"`

	// How long an unpaid order is held. Defaults to 1,200,000.
	PaymentTimeoutMs int64 `json:"payment_timeout_ms,omitempty"`

	// Defaults to the built-in channels and those that are declared at present.
	Channels []string `json:"channels,omitempty"`

	Price *Price `json:"price,omitempty"`

	WaitingList *WaitingList `json:"waiting_list,omitempty"`

	// Needs `waiting_list`.
	Draw *Draw `json:"draw,omitempty"`

	// Promotions without pools, whose stock and limits this one shares.
	Pools []string `json:"pools,omitempty"`
}

// Optional fields are not sent while they have their zero value.
type NewPromotion struct {
	_ extensible

	Terms

	PromotionID string `json:"promotion_id"`

	// Units offered.
	Quantity int64 `json:"quantity"`

	// A category for the shop's own use, which the engine ignores. Defaults to 0.
	Kind uint32 `json:"kind,omitempty"`

	SkuIDs []string `json:"sku_ids,omitempty"`
}

// Omitted fields are unchanged. `limits` replaces all limits. Null removes `starts_at`, `ends_at`, `rate` and
// `price`. Optional fields are not sent while they have their zero value.
type PromotionChange struct {
	_ extensible

	Terms

	// Units to add. A negative value removes units, at most as many as remain.
	AddQuantity int64 `json:"add_quantity,omitempty"`

	// The expected current `version`. If the promotion has a different version, nothing is changed.
	ExpectedVersion int64 `json:"expected_version,omitempty"`

	// Names the fields to remove, such as "ends_at" or "waiting_list".
	Clear []string `json:"-"`

	// Replaces the whole list. Existing orders and limits are not affected.
	SkuIDs []string `json:"sku_ids,omitempty"`
}

// An absent or null value means no limit. Optional fields are not sent while they have their zero value.
type Limits struct {
	_ extensible

	// Maximum units per order.
	PerOrder int64 `json:"per_order,omitempty"`

	// Maximum units across all held and confirmed orders of one pin (buyer account).
	PerPin int64 `json:"per_pin,omitempty"`

	// Maximum units across all held and confirmed orders from one IP address.
	PerIP int64 `json:"per_ip,omitempty"`

	// A pin with this many orders that expired unpaid gets no further orders.
	UnpaidPerPin int64 `json:"unpaid_per_pin,omitempty"`

	// IPv6 addresses that share a prefix of this length count as one ip. Defaults to 128. A household usually has
	// a /64.
	IPv6Prefix int `json:"ipv6_prefix,omitempty"`

	// Maximum units for each value of a key, for up to four keys. A grab must carry every limited key.
	PerKey map[string]int64 `json:"per_key,omitempty"`

	// If set, the limits per pin, ip and key count only the grants of this last period.
	PeriodMs int64 `json:"period_ms,omitempty"`

	// Whether a buyer's own cancel of an unpaid order counts towards `unpaid_per_pin`.
	UnpaidCountsCancels bool `json:"unpaid_counts_cancels,omitempty"`

	// Whether waiting orders count towards these limits. Defaults to true, and is shown only if false. If false,
	// the limits are checked again when an entry is served, and an account can have one entry on each list.
	CountWaiting *bool `json:"count_waiting,omitempty"`
}

// Optional fields are not sent while they have their zero value.
type WaitingList struct {
	_ extensible

	// The most waiting orders.
	Max int64 `json:"max"`

	// Whether free units are kept for the first entry until there are enough for it. Defaults to false, and is
	// shown only if true.
	Strict *bool `json:"strict,omitempty"`

	// The payment timeout of a served entry, in place of the promotion's. If it is set, a served entry that stays
	// unpaid does not count towards `unpaid_per_pin`.
	PaymentTimeoutMs int64 `json:"payment_timeout_ms,omitempty"`
}

// Units that an exchange added to an item, at the price of that time.
type AddedUnits struct {
	_ extensible

	Quantity int64 `json:"quantity"`

	PriceCents *int64 `json:"price_cents"`

	Currency string `json:"currency"`

	At time.Time `json:"at"`
}

type Item struct {
	_ extensible

	PromotionID string `json:"promotion_id"`

	Quantity int64 `json:"quantity"`

	// What one unit cost when it was granted, in minor units. Absent if the promotion had no price.
	PriceCents *int64 `json:"price_cents"`

	// ISO 4217 code.
	Currency string `json:"currency"`

	// The units that exchanges added, which `quantity` includes.
	Added []AddedUnits `json:"added,omitempty"`

	// What was refunded for this item, in its currency. Only the priced items of an order have it.
	RefundedCents *int64 `json:"refunded_cents"`

	// The pools that the item takes its units from. Absent if there are none.
	Pools []string `json:"pools"`
}

// All that an order got back for a promotion in one currency, in minor units.
type Refund struct {
	_ extensible

	PromotionID string `json:"promotion_id"`

	// ISO 4217 code.
	Currency string `json:"currency"`

	RefundedCents int64 `json:"refunded_cents"`
}

// An order that was cancelled before its grab arrived has no buyer and no items. After an erasure, `pin` and
// `ip` are null.
type Order struct {
	_ extensible

	OrderID string `json:"order_id"`

	State string `json:"state"`

	Pin string `json:"pin"`

	IP string `json:"ip"`

	Channel string `json:"channel"`

	Items []Item `json:"items"`

	GrantedAt *time.Time `json:"granted_at"`

	PayBy *time.Time `json:"pay_by"`

	ClosedAt *time.Time `json:"closed_at"`

	Reason string `json:"reason"`

	// The place on the waiting list, from 1. Null before a draw, and once the order has left the list.
	Position *int64 `json:"position"`

	// Only if the order joined a waiting list: whether it entered the draw.
	DrawEntry bool `json:"draw_entry"`

	// Only if the order joined a waiting list: whether it was granted its units.
	Served bool `json:"served"`

	// The time of payment. It stays after a refund.
	ConfirmedAt *time.Time `json:"confirmed_at"`

	// All refunds, including those of items that are no longer listed. Absent if there are none.
	Refunds []Refund `json:"refunds"`

	// Only if the order joined a waiting list: when it did. Null once it is served.
	JoinedAt *time.Time `json:"joined_at"`
}

// An error, in the format of RFC 9457.
type Problem struct {
	_ extensible

	Status int `json:"status"`

	// A stable, machine-readable error code.
	Code string `json:"code"`

	// A human-readable explanation.
	Detail string `json:"detail"`

	// The path of the invalid field or parameter, such as `items[0].quantity`.
	Field string `json:"field"`

	// The promotion that caused the refusal.
	PromotionID string `json:"promotion_id"`

	// The promotion's remaining stock.
	Remaining int64 `json:"remaining"`

	// The existing order.
	Order *Order `json:"order"`

	// Some of the orders that count towards the limit, or that prevent an erasure. For `ip_limit`, only admins get
	// this list.
	Orders []string `json:"orders"`

	// The current version.
	Version int64 `json:"version"`

	// The cursor after which the retained flows start.
	Oldest string `json:"oldest"`

	// The id of the current change feed.
	History string `json:"history"`

	// The name of the key that is missing or has reached its limit.
	Key string `json:"key"`

	// How long to wait before a retry. Unlike `Retry-After`, it is also in the results of a batch.
	RetryAfterMs *int64 `json:"retry_after_ms"`

	// Names the request in the logs.
	RequestID string `json:"request_id"`
}

// Entries are ranked by ascending SHA-256 of the seed's bytes followed by the order id.
type Draw struct {
	_ extensible

	At time.Time `json:"at"`

	// The SHA-256 of the seed's bytes, in hexadecimal.
	Commitment string `json:"commitment,omitempty"`

	// 32 bytes in hexadecimal. Null until the draw has taken place.
	Seed string `json:"seed,omitempty"`
}

// In minor units of the currency. If both amounts are equal, the promotion has one price.
type Price struct {
	_ extensible

	OriginalCents int64 `json:"original_cents"`

	PromotionCents int64 `json:"promotion_cents"`

	// ISO 4217.
	Currency string `json:"currency"`
}

// Payments and refunds in one currency, in minor units.
type Revenue struct {
	_ extensible

	// ISO 4217 code.
	Currency string `json:"currency"`

	// All payments, including those that were refunded later.
	PaidCents int64 `json:"paid_cents"`

	RefundedCents int64 `json:"refunded_cents"`
}

// `original + added == remaining + held + confirmed` at all times.
type Promotion struct {
	_ extensible

	NewPromotion

	// Units added since creation. Negative if more were removed than added.
	Added int64 `json:"added"`

	// Units still available.
	Remaining int64 `json:"remaining"`

	// Units reserved by unpaid orders.
	Held int64 `json:"held"`

	// Units in paid orders.
	Confirmed int64 `json:"confirmed"`

	// Total units granted.
	Granted int64 `json:"granted"`

	// Total units returned.
	Returned int64 `json:"returned"`

	State string `json:"state"`

	CurrentPriceCents *int64 `json:"current_price_cents"`

	// Increases with every change to the terms, the quantity or the lifecycle.
	Version int64 `json:"version"`

	CreatedAt time.Time `json:"created_at"`

	// The smallest remainder of the promotion and its pools.
	Available *int64 `json:"available"`

	// Orders on the waiting list. Absent without a list.
	Waiting int64 `json:"waiting"`

	// Units offered at creation.
	Original int64 `json:"original"`

	// Attempts in the current rate-limit window.
	Attempts int64 `json:"attempts"`

	// Payments and refunds at the prices paid, for each currency. The units that members take from a pool bring
	// the pool no revenue.
	Revenue []Revenue `json:"revenue"`

	// Whether `revenue` may lack payments from before an upgrade.
	RevenueIncomplete bool `json:"revenue_incomplete"`

	PriceState string `json:"price_state"`

	Shard int64 `json:"shard"`

	// The quantity of the last import that corrected it. Absent otherwise.
	ImportedQuantity *int64 `json:"imported_quantity"`
}

type Availability struct {
	_ extensible

	PromotionID string `json:"promotion_id"`

	State string `json:"state"`

	// Units still available.
	Remaining int64 `json:"remaining"`

	PriceState string `json:"price_state"`

	CurrentPriceCents *int64 `json:"current_price_cents"`

	// ISO 4217.
	Currency string `json:"currency"`

	StartsAt *time.Time `json:"starts_at"`

	EndsAt *time.Time `json:"ends_at"`

	// When this body was created.
	ServerTime time.Time `json:"server_time"`

	// The smallest remainder of the promotion and its pools.
	Available *int64 `json:"available"`

	// Whether a grab of one unit would be granted, unless a purchase limit or a rate limit refuses it.
	Buyable *bool `json:"buyable"`

	// The error code that such a grab would get from the promotion or a pool: `not_started`, `ended`, `stopped`,
	// `deleted`, `channel_closed`, `draw_pending`, `sold_out`, or `promotion_not_found` if a pool was purged. Null
	// if `buyable`.
	Reason string `json:"reason"`

	// Whether a grab with `wait` can join the waiting list or enter the draw.
	WaitingListOpen *bool `json:"waiting_list_open"`

	// The time of the draw, if the promotion has one.
	DrawAt *time.Time `json:"draw_at"`
}

// What one decision pays and refunds for a promotion, in minor units.
type Amount struct {
	_ extensible

	PromotionID string `json:"promotion_id"`

	// ISO 4217 code.
	Currency string `json:"currency"`

	PaidCents int64 `json:"paid_cents"`

	RefundedCents int64 `json:"refunded_cents"`
}

type CallOff struct {
	_ extensible

	// Also cancel paid orders. Defaults to false.
	Refund *bool `json:"refund"`
}

type ChangeItem struct {
	_ extensible

	Item

	// In `order.returned` and `order.changed`: the units that this change released.
	Released int64 `json:"released"`

	// In `order.changed`: the units that this exchange added.
	Taken int64 `json:"taken"`
}

type KeyHash struct {
	_ extensible

	PromotionID string `json:"promotion_id"`

	Name string `json:"name"`

	// A salted hash of the value, in hexadecimal.
	Hash string `json:"hash"`
}

type PoolItem struct {
	_ extensible

	// The pool.
	PromotionID string `json:"promotion_id"`

	// The items that take units from it.
	Members []string `json:"members"`

	Quantity *int64 `json:"quantity"`

	Released *int64 `json:"released"`

	Taken int64 `json:"taken"`
}

// One decision. Its other fields depend on its type. A fact that an older version did not record is null.
type Change struct {
	_ extensible

	// Increases in commit order, also when compared as a string.
	Cursor string `json:"cursor"`

	// Later versions may add types.
	Type string `json:"type"`

	At time.Time `json:"at"`

	OrderID string `json:"order_id"`

	PromotionID string `json:"promotion_id"`

	// The buyer account after the change. Null if it was erased.
	Pin string `json:"pin"`

	// Why units were released, or why the promotion was closed.
	Reason string `json:"reason"`

	// Whether the order had been paid. If so, its released units are to be refunded.
	Paid bool `json:"paid"`

	// The payment deadline. In `order.changed`, null unless it changed.
	PayBy *time.Time `json:"pay_by"`

	// The items of the whole order.
	Items []ChangeItem `json:"items"`

	// Only if the order joined a waiting list: whether it entered the draw.
	DrawEntry bool `json:"draw_entry"`

	// Only if the order joined a waiting list: whether it was granted its units.
	Served bool `json:"served"`

	// The name of the token that made the change, if the audit trail records it.
	By string `json:"by"`

	// In `buyer.erased`: up to 256 orders from which an account was removed.
	OrderIDs []string `json:"order_ids"`

	// The erased orders that the account had handed over. They keep their current `pin`.
	HandedOverIDs []string `json:"handed_over_ids"`

	// The erased orders that another account had grabbed. They keep their `granted_pin`.
	ReceivedIDs []string `json:"received_ids"`

	// All fields as they were sent.
	Raw json.RawMessage `json:"-"`

	// What the change adds to the revenue of promotions. Absent if it moves no money.
	Amounts []Amount `json:"amounts"`

	IP string `json:"ip"`

	Channel string `json:"channel"`

	// In `order.changed`: the previous buyer account, if the order was handed over.
	PreviousPin string `json:"previous_pin"`

	// Whether the released units are on sale again.
	Restocked *bool `json:"restocked"`

	// In `order.returned`: the cancel arrived before the grab, so no units were released.
	BeforeGrab *bool `json:"before_grab"`

	Quantity *int64 `json:"quantity"`

	AddQuantity *int64 `json:"add_quantity"`

	Stopped *bool `json:"stopped"`

	Kind *int64 `json:"kind"`

	Title string `json:"title"`

	SkuIDs []string `json:"sku_ids"`

	StartsAt *time.Time `json:"starts_at"`

	EndsAt *time.Time `json:"ends_at"`

	Limits *Limits `json:"limits"`

	Rate *Rate `json:"rate"`

	PaymentTimeoutMs int64 `json:"payment_timeout_ms"`

	// Marks a call-off, whether it closes the promotion or finds it closed. The releases of its orders follow.
	CallOff *CallOff `json:"call_off"`

	// Present and true if a new promotion has declared channels only because its request named no channels.
	DefaultChannels *bool `json:"default_channels"`

	Channels []string `json:"channels"`

	Price *Price `json:"price"`

	WaitingList *WaitingList `json:"waiting_list"`

	Draw *Draw `json:"draw"`

	// The quantity of the last import that corrected it. Absent otherwise.
	ImportedQuantity *int64 `json:"imported_quantity"`

	// The promotions whose stock and limits this one shares.
	Pools []string `json:"pools"`

	// In `order.waiting`: 16 hexadecimal digits that increase with the time of arrival. All zeros for an entry of
	// a draw.
	Ticket string `json:"ticket"`

	// In `order.changed`: 1 if the change moved a waiting order to the front of its list. Otherwise absent.
	Position int64 `json:"position"`

	// The units that the items take from pools.
	PoolItems []PoolItem `json:"pool_items"`

	// The order's limited keys. Only when it is granted, joins a list, or is exchanged.
	KeyHashes []KeyHash `json:"key_hashes"`
}

// The error codes. A newer server may add others.
const (
	CodeInvalidRequest        = "invalid_request"
	CodeBodyTooLarge          = "body_too_large"
	CodeNotFound              = "not_found"
	CodePromotionNotFound     = "promotion_not_found"
	CodeOrderNotFound         = "order_not_found"
	CodeVersionNotFound       = "version_not_found"
	CodeNodeNotFound          = "node_not_found"
	CodeShardNotFound         = "shard_not_found"
	CodeMethodNotAllowed      = "method_not_allowed"
	CodeRequestTimeout        = "request_timeout"
	CodeNotStarted            = "not_started"
	CodeEnded                 = "ended"
	CodeStopped               = "stopped"
	CodeDeleted               = "deleted"
	CodeChannelClosed         = "channel_closed"
	CodeOrderReturned         = "order_returned"
	CodeOrderLimit            = "order_limit"
	CodePinLimit              = "pin_limit"
	CodeUnpaidLimit           = "unpaid_limit"
	CodeIPLimit               = "ip_limit"
	CodeSoldOut               = "sold_out"
	CodeOrderConfirmed        = "order_confirmed"
	CodeAmbiguousOrder        = "ambiguous_order"
	CodePromotionExists       = "promotion_exists"
	CodeOpenOrders            = "open_orders"
	CodeInsufficientRemaining = "insufficient_remaining"
	CodeVersionConflict       = "version_conflict"
	CodeAlreadyStarted        = "already_started"
	CodeOrdersMoved           = "orders_moved"
	CodeClusterRefused        = "cluster_refused"
	CodeRecoveryRefused       = "recovery_refused"
	CodeSnapshotRefused       = "snapshot_refused"
	CodeOtherHistory          = "other_history"
	CodeFlowsForgotten        = "flows_forgotten"
	CodeOrderMismatch         = "order_mismatch"
	CodeRateLimited           = "rate_limited"
	CodeOverloaded            = "overloaded"
	CodeMemoryFull            = "memory_full"
	CodeInternal              = "internal"
	CodeUnavailable           = "unavailable"
	CodeNotReady              = "not_ready"
	CodeRecoveryInterrupted   = "recovery_interrupted"
	CodeOutcomeUnknown        = "outcome_unknown"
	CodeTLSRequired           = "tls_required"
	CodeUnauthorised          = "unauthorised"
	CodeForbidden             = "forbidden"
	CodeForeignPage           = "foreign_page"
	CodeProxiedRequest        = "proxied_request"
	CodeFileEmpty             = "file_empty"
	CodeFileOfOtherKind       = "file_of_other_kind"
	CodeFileDamaged           = "file_damaged"
	CodeFileTooLarge          = "file_too_large"
	CodeHeadingsMissing       = "headings_missing"
	CodeHeadingTwice          = "heading_twice"
	CodeTimeZoneNeeded        = "time_zone_needed"
	CodeSheetNeeded           = "sheet_needed"
	CodeMappingNeeded         = "mapping_needed"
	CodeWaitingListFull       = "waiting_list_full"
	CodeDrawPending           = "draw_pending"
	CodeKeyLimit              = "key_limit"
	CodeOrderWaiting          = "order_waiting"
	CodePoolsFixed            = "pools_fixed"
)

var changeTypes = []string{
	"order.granted",
	"order.confirmed",
	"order.returned",
	"order.changed",
	"promotion.created",
	"promotion.changed",
	"promotion.closed",
	"order.waiting",
	"buyer.erased",
	"promotion.called_off",
}
