package qiang

// The results and filters of the client's methods. The bodies of the HTTP API are in types.go.

import "time"

// extensible is the first field of each struct that may gain fields. It takes no space. The compiler
// then rejects what a new field would break: literals without field names, conversions and ==.
type extensible [0]func()

// GrantedItem is an item with the units that remained after its grab.
type GrantedItem struct {
	_ extensible

	Item
	Remaining int64 `json:"remaining"`
}

// GrabResult is a grant or a business refusal.
type GrabResult struct {
	_ extensible

	Granted bool   `json:"granted"`
	OrderID string `json:"order_id"`
	// Replayed means that an earlier attempt had been granted. This is a normal success.
	Replayed bool          `json:"replayed"`
	PayBy    time.Time     `json:"pay_by"`
	Items    []GrantedItem `json:"items"`
	// Changed means that the order of a replayed Grab has other items or another pin by now.
	Changed bool `json:"changed"`
	// Order is the order as it is now, if it has changed, or if it existed before a Reserve.
	Order *Order `json:"order"`
	// Refusal is set if the call returned no error and Granted is false.
	Refusal *Problem `json:"refusal"`
}

// GrabOrWaitResult is a grant, a waiting order or a business refusal. If the call returned no error,
// exactly one of Granted, Waiting and Refusal is set.
type GrabOrWaitResult struct {
	_ extensible

	GrabResult
	// Waiting means that the order is on a waiting list or in a draw. It holds no units.
	Waiting bool `json:"waiting"`
	// Position is the place on the list, from 1. It is nil before a draw.
	Position *int64 `json:"position"`
}

// OrderResult is the updated order or a business refusal.
type OrderResult struct {
	_ extensible

	OK    bool  `json:"ok"`
	Order Order `json:"order"`
	// Refusal is set if the call returned no error and OK is false.
	Refusal *Problem `json:"refusal"`
}

// Settlement is the final result of a payment. Each list has at most one line for a promotion.
type Settlement struct {
	_ extensible

	Order Order `json:"order"`
	// Sold has the paid units that are confirmed, with their value.
	Sold []Units `json:"sold"`
	// Unsold is the rest of the payment. Store the first result, and refund its totals once.
	// A line without units is an overpayment.
	Unsold []Units `json:"unsold"`
	// UnsoldReasons has a code such as "key_limit" for the promotion of each unsold line. Newer nodes
	// may add codes. It may be nil after a retry.
	UnsoldReasons map[string]string `json:"unsold_reasons,omitempty"`
}

// OrderFilter selects orders. Zero values match all.
type OrderFilter struct {
	_ extensible

	PromotionID string
	Pin         string
	State       string
	PayBefore   time.Time
}

// PromotionFilter selects promotions. Zero values match all.
type PromotionFilter struct {
	_ extensible

	// PromotionIDs has up to 100 ids. An empty slice that is not nil matches nothing.
	PromotionIDs []string
	SkuID        string
	State        string
}

// AvailabilityQuery has up to 100 ids, of both kinds together.
type AvailabilityQuery struct {
	_ extensible

	SkuIDs       []string
	PromotionIDs []string
	// Channel shows what a buyer on this sales channel gets.
	Channel string
	// Current lists only the running and the next sale of each SKU.
	Current bool
}

// SinglePrice returns a price without a higher original price.
func SinglePrice(cents int64, currency string) *Price {
	return &Price{OriginalCents: cents, PromotionCents: cents, Currency: currency}
}

// Ptr returns a pointer for an optional field, as in Limits{CountWaiting: Ptr(false)}.
func Ptr[T any](value T) *T { return &value }
