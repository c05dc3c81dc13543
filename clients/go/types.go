package qiang

// These structs never change, because programs write them without field names. New fields go to v2.

import "time"

// Grab asks for units of one or more promotions.
type Grab struct {
	// OrderID is the idempotency key. Choose it before the call, and store it with your order.
	OrderID string `json:"order_id"`
	// Pin is the buyer's account id.
	Pin string `json:"pin"`
	IP  string `json:"ip"`
	// Channel is "app", "wechat", "qq", "web", or one that the cluster declares.
	Channel string  `json:"channel"`
	Items   []Units `json:"items"`
	// Keys identifies the buyer for Limits.PerKey, such as {"card": fingerprint}.
	Keys map[string]string `json:"keys,omitempty"`
}

// Units is a quantity of one promotion.
type Units struct {
	PromotionID string `json:"promotion_id"`
	Quantity    int64  `json:"quantity"`
}

// Item is a part of an order. It has a price if its promotion had one.
type Item struct {
	PromotionID string       `json:"promotion_id"`
	Quantity    int64        `json:"quantity"`
	PriceCents  *int64       `json:"price_cents"`
	Currency    string       `json:"currency"`
	Added       []AddedUnits `json:"added,omitempty"`
}

// AddedUnits are units that an exchange added to an item, at the price of that time. The item's
// Quantity includes them.
type AddedUnits struct {
	Quantity   int64     `json:"quantity"`
	PriceCents *int64    `json:"price_cents"`
	Currency   string    `json:"currency"`
	At         time.Time `json:"at"`
}

// GrantedItem is an item with the units that remained after its grab.
type GrantedItem struct {
	Item
	Remaining int64 `json:"remaining"`
}

// GrabResult is a grant or a business refusal.
type GrabResult struct {
	Granted bool   `json:"granted"`
	OrderID string `json:"order_id"`
	// Replayed means that an earlier attempt had been granted. This is a normal success.
	Replayed bool          `json:"replayed"`
	PayBy    time.Time     `json:"pay_by"`
	Items    []GrantedItem `json:"items"`
	// Refusal is set if the call returned no error and Granted is false.
	Refusal *Problem `json:"refusal"`
}

// GrabOrWaitResult is a grant, a waiting order or a business refusal. If the call returned no error,
// exactly one of Granted, Waiting and Refusal is set.
type GrabOrWaitResult struct {
	GrabResult
	// Waiting means that the order is on a waiting list or in a draw. It holds no units.
	Waiting bool `json:"waiting"`
	// Position is the place on the list, from 1. It is nil before a draw.
	Position *int64 `json:"position"`
}

// Order is a granted or waiting grab. An order that was cancelled before its grab has no buyer and
// no items. After its buyer was erased, Pin and IP are empty.
type Order struct {
	OrderID string `json:"order_id"`
	// State is "waiting", "held", "confirmed" or "returned".
	State     string     `json:"state"`
	Pin       string     `json:"pin"`
	IP        string     `json:"ip"`
	Channel   string     `json:"channel"`
	Items     []Item     `json:"items"`
	GrantedAt *time.Time `json:"granted_at"`
	PayBy     *time.Time `json:"pay_by"`
	ClosedAt  *time.Time `json:"closed_at"`
	// Reason is "user", "stock", "downstream", "expired" or "not_served" for a returned order.
	Reason string `json:"reason"`
	// Position is the place on the waiting list, from 1. It is nil before a draw, and off the list.
	Position *int64 `json:"position"`
	// DrawEntry means that the order entered a draw.
	DrawEntry bool `json:"draw_entry"`
	// Served means that the order was granted its units from a waiting list.
	Served bool `json:"served"`
}

// OrderResult is the updated order or a business refusal.
type OrderResult struct {
	OK    bool  `json:"ok"`
	Order Order `json:"order"`
	// Refusal is set if the call returned no error and OK is false.
	Refusal *Problem `json:"refusal"`
}

// Cancel describes the cancellation of an order.
type Cancel struct {
	// Reason is "user", "stock" or "downstream".
	Reason string `json:"reason"`
	// Refund is required to cancel a confirmed order.
	Refund bool `json:"refund,omitempty"`
	// With PromotionIDs, the cancel takes effect even if the grab has not arrived yet.
	PromotionIDs []string `json:"promotion_ids,omitempty"`
}

// OrderChange describes the desired state of an order. Zero values change nothing.
type OrderChange struct {
	// Items has the units to keep.
	Items   []Units    `json:"items,omitempty"`
	Refund  bool       `json:"refund,omitempty"`
	Restock *bool      `json:"restock,omitempty"`
	PayBy   *time.Time `json:"pay_by,omitempty"`
	Pin     string     `json:"pin,omitempty"`
	// Take has target quantities that may be larger or new. They are decided together with Items.
	Take []Units `json:"take,omitempty"`
	// Keys is needed if a promotion in Take limits a key that the order lacks.
	Keys map[string]string `json:"keys,omitempty"`
}

// OrderFilter selects orders. Zero values match all.
type OrderFilter struct {
	PromotionID string
	Pin         string
	State       string
	PayBefore   time.Time
}

// Limits are the purchase limits of a promotion. Zero means no limit.
type Limits struct {
	PerOrder     int64 `json:"per_order,omitempty"`
	PerPin       int64 `json:"per_pin,omitempty"`
	PerIP        int64 `json:"per_ip,omitempty"`
	UnpaidPerPin int64 `json:"unpaid_per_pin,omitempty"`
	IPv6Prefix   int   `json:"ipv6_prefix,omitempty"`
	// PerKey has the units for each value of a key, such as {"card": 1}.
	PerKey map[string]int64 `json:"per_key,omitempty"`
	// With PeriodMs, the limits per pin, IP address and key count only the grants of the last period.
	PeriodMs            int64 `json:"period_ms,omitempty"`
	UnpaidCountsCancels bool  `json:"unpaid_counts_cancels,omitempty"`
}

// WaitingList lets grabs wait for units.
type WaitingList struct {
	Max int64 `json:"max"`
}

// Draw shuffles the orders that enter before At. The server chooses Commitment and Seed, and reveals
// the seed after the draw. Only At is sent.
type Draw struct {
	At         time.Time `json:"at"`
	Commitment string    `json:"commitment,omitempty"`
	Seed       string    `json:"seed,omitempty"`
}

// Price is the price of one unit.
type Price struct {
	OriginalCents  int64  `json:"original_cents"`
	PromotionCents int64  `json:"promotion_cents"`
	Currency       string `json:"currency"`
}

// Terms are the settings of a promotion that can be changed. Zero values are not sent.
type Terms struct {
	Title            string       `json:"title,omitempty"`
	StartsAt         *time.Time   `json:"starts_at,omitempty"`
	EndsAt           *time.Time   `json:"ends_at,omitempty"`
	Limits           *Limits      `json:"limits,omitempty"`
	Rate             *Rate        `json:"rate,omitempty"`
	PaymentTimeoutMs int64        `json:"payment_timeout_ms,omitempty"`
	Channels         []string     `json:"channels,omitempty"`
	Price            *Price       `json:"price,omitempty"`
	WaitingList      *WaitingList `json:"waiting_list,omitempty"`
	// Draw needs a waiting list. A change can only move a draw that has not taken place.
	Draw *Draw `json:"draw,omitempty"`
	// Pools are the promotions whose stock and limits this one shares.
	Pools []string `json:"pools,omitempty"`
}

// NewPromotion describes a promotion to create. Only PromotionID and Quantity are required.
type NewPromotion struct {
	PromotionID string   `json:"promotion_id"`
	Quantity    int64    `json:"quantity"`
	Kind        uint32   `json:"kind,omitempty"`
	SkuIDs      []string `json:"sku_ids,omitempty"`
	Terms
}

// PromotionFilter selects promotions. Zero values match all.
type PromotionFilter struct {
	// PromotionIDs has up to 100 ids. An empty slice that is not nil matches nothing.
	PromotionIDs []string
	SkuID        string
	State        string
}

// Promotion is a promotion with its counters.
type Promotion struct {
	NewPromotion
	Added     int64 `json:"added"`
	Remaining int64 `json:"remaining"`
	Held      int64 `json:"held"`
	Confirmed int64 `json:"confirmed"`
	Granted   int64 `json:"granted"`
	Returned  int64 `json:"returned"`
	// State is "scheduled", "active", "sold_out", "stopped", "ended" or "deleted".
	State             string    `json:"state"`
	CurrentPriceCents *int64    `json:"current_price_cents"`
	Version           int64     `json:"version"`
	CreatedAt         time.Time `json:"created_at"`
	// Available is the smallest remainder of the promotion and its pools. It is nil if the node has
	// no support for pools.
	Available *int64 `json:"available"`
	// Waiting is the number of waiting orders.
	Waiting int64 `json:"waiting"`
}

// Availability is what a product page shows of a promotion.
type Availability struct {
	PromotionID       string     `json:"promotion_id"`
	State             string     `json:"state"`
	Remaining         int64      `json:"remaining"`
	PriceState        string     `json:"price_state"`
	CurrentPriceCents *int64     `json:"current_price_cents"`
	Currency          string     `json:"currency"`
	StartsAt          *time.Time `json:"starts_at"`
	EndsAt            *time.Time `json:"ends_at"`
	ServerTime        time.Time  `json:"server_time"`
	// Available is as in Promotion.
	Available *int64 `json:"available"`
}
