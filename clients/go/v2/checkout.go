package qiang

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"
)

var lastRevision atomic.Int64

// nextRevision returns the time in microseconds. It increases even if the clock does not.
func nextRevision() int64 {
	for {
		last := lastRevision.Load()
		if next := max(time.Now().UnixMicro(), last+1); lastRevision.CompareAndSwap(last, next) {
			return next
		}
	}
}

// Reserve makes the order hold exactly these items, whatever it held before. Call it at each checkout,
// with the same order id. No items release everything. A refusal changes nothing. The default
// Revision is the time of the call.
func (c *Client) Reserve(ctx context.Context, cart Grab) (GrabResult, error) {
	if cart.Revision == 0 {
		cart.Revision = nextRevision()
	}
	if cart.Items == nil {
		cart.Items = []Units{}
	}
	result, err := c.grab(ctx, grabRequest{Grab: cart, Replace: true})
	return result.GrabResult, err
}

// Settle reports a payment, and makes the order final: it confirms as much of the paid lines as
// possible, and cancels the order if that is nothing. It never cancels a confirmed order.
//
// Repeating it is safe. An error, also order_not_found, is no reason for a refund.
func (c *Client) Settle(ctx context.Context, orderID string, items []Units) (Settlement, error) {
	return c.SettleWithKeys(ctx, orderID, items, nil)
}

// SettleWithKeys is like Settle, and names the keys that paid, such as the fingerprint of a card.
func (c *Client) SettleWithKeys(ctx context.Context, orderID string, items []Units, keys map[string]string) (Settlement, error) {
	paid, err := summed(withoutSkus(items))
	if err != nil {
		return Settlement{}, err
	}

	last, err := c.onOrder(ctx, orderID, func(deadline time.Time) (reply, error) {
		return c.closeOrder(ctx, deadline, "settle", closingRequest{OrderID: orderID, Items: paid, Keys: keys})
	})
	if err != nil {
		return Settlement{}, err
	}
	return decodeSettlement(last)
}

// decodeSettlement rejects a response that lacks a list, which must not read as nothing to refund.
func decodeSettlement(last reply) (Settlement, error) {
	if settlement, ok := decodeSettlementFast(last.body); ok {
		return settlement, nil
	}

	var sent Settlement
	if err := decode(http.MethodPost, last, &sent); err != nil {
		return Settlement{}, err
	}
	if sent.Sold == nil || sent.Unsold == nil || sent.Order.State == "" {
		return Settlement{}, &requestError{fmt.Errorf("%w: the response is malformed", ErrOutcomeUnknown), last.requestID}
	}
	// A list without lines is nil.
	sent.Sold, sent.Unsold = append([]Units(nil), sent.Sold...), append([]Units(nil), sent.Unsold...)
	return sent, nil
}

func summed(lines []Units) (sums []Units, _ error) {
	if len(lines) == 0 || slices.ContainsFunc(lines, func(line Units) bool { return line.Quantity < 1 }) {
		return nil, invalidRequest("a payment needs at least one item, and each item at least one unit")
	}
	for _, line := range lines {
		if indexOf(sums, line.PromotionID) < 0 {
			sums = append(sums, line.resized(0, 0))
		}
		sum := &sums[indexOf(sums, line.PromotionID)]
		if sum.Currency != line.Currency || (line.TotalCents == nil) != (line.Currency == "") {
			return nil, invalidRequest("the items of a promotion need totals in one currency, or neither")
		}
		*sum = line.resized(sum.Quantity+line.Quantity, orZero(sum.TotalCents)+orZero(line.TotalCents))
	}
	return sums, nil
}

// withoutSkus returns a copy for a request that is not a grab. Only a grab checks SKUs, and an older
// node would reject a payment that names them.
func withoutSkus(lines []Units) []Units {
	lines = slices.Clone(lines)
	for i := range lines {
		lines[i].SkuIDs = nil
	}
	return lines
}

func indexOf(lines []Units, promotionID string) int {
	return slices.IndexFunc(lines, func(line Units) bool { return line.PromotionID == promotionID })
}

// resized leaves a line without a total without one.
func (u Units) resized(quantity, totalCents int64) Units {
	if u.Quantity = quantity; u.TotalCents != nil {
		u.TotalCents = &totalCents
	}
	return u
}

func orZero(cents *int64) int64 {
	if cents == nil {
		return 0
	}
	return *cents
}
