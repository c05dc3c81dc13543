package qiang

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// A line is refused at most for its units, its stock, and its price after each.
	stepsPerLine = 4
	// stepsSpare allows for concurrent changes.
	stepsSpare = 8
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
func (c *Client) SettleWithKeys(ctx context.Context, orderID string, items []Units, keys map[string]string) (settlement Settlement, _ error) {
	paid, err := summed(withoutSkus(items))
	if err != nil {
		return settlement, err
	}
	_, err = c.onOrder(ctx, orderID, func(deadline time.Time) (_ reply, err error) {
		settlement, err = c.settle(ctx, deadline, closingRequest{OrderID: orderID, Items: paid, Keys: keys})
		return reply{}, err
	})
	return settlement, err
}

func (c *Client) settle(ctx context.Context, deadline time.Time, req closingRequest) (Settlement, error) {
	last, err := c.closeOrder(ctx, deadline, "settle", req)
	switch {
	case err != nil:
		return Settlement{}, err
	case !last.lacksSettle():
		return decodeSettlement(last)
	case len(req.Keys) > 0:
		// A confirm cannot carry keys, so finalize would sell units beyond their limit.
		class := ErrUnavailable
		if last.uncertain {
			class = ErrOutcomeUnknown
		}
		return Settlement{}, &requestError{fmt.Errorf("%w: settle with keys needs qiang 0.5.0 on every node", class), last.requestID}
	}
	order, err := c.finalize(ctx, deadline, req.OrderID, req.Items, last.uncertain)
	if err != nil {
		return Settlement{}, err
	}
	return settlementOf(order, req.Items), nil
}

// decodeSettlement rejects a response that lacks a list, which must not read as nothing to refund.
func decodeSettlement(last reply) (Settlement, error) {
	var sent Settlement
	if err := decode(http.MethodPost, last, &sent); err != nil {
		return Settlement{}, err
	}
	if sent.Sold == nil || sent.Unsold == nil || sent.Order.State == "" {
		return Settlement{}, &requestError{fmt.Errorf("%w: the response is malformed", ErrOutcomeUnknown), last.requestID}
	}
	// A list without lines is nil, as in settlementOf.
	sent.Sold, sent.Unsold = append([]Units(nil), sent.Sold...), append([]Units(nil), sent.Unsold...)
	return sent, nil
}

// finalize settles with confirms and a cancel, for a cluster that lacks the request "settle".
func (c *Client) finalize(ctx context.Context, deadline time.Time, orderID string, paid []Units, uncertain bool) (Order, error) {
	wanted := slices.Clone(paid)
	for range stepsPerLine*len(paid) + stepsSpare {
		kind, req := "confirm", closingRequest{OrderID: orderID, Items: wanted}
		if len(wanted) == 0 {
			// Without Refund, a cancel leaves a confirmed order alone.
			kind, req.Cancel = "cancel", &Cancel{Reason: "downstream"}
		}
		last, err := c.closeOrder(ctx, deadline, kind, req)
		if err != nil && uncertain {
			// A lost copy of an earlier step may still take effect.
			err = &requestError{fmt.Errorf("%w: the order may not be final: %v", ErrOutcomeUnknown, err), RequestID(err)}
		}
		uncertain = uncertain || last.uncertain
		result, err := orderResult(last, err)
		switch refusal := result.Refusal; {
		case refusal == nil:
			return result.Order, err
		case refusal.Code == CodeOrderConfirmed && refusal.Order != nil:
			return *refusal.Order, nil
		case refusal.Code == CodeOrderConfirmed:
			wanted = slices.Clone(paid)
		case refusal.Code == CodeOrderReturned || refusal.Code == CodeOrderWaiting:
			wanted = nil
		default:
			if wanted, err = reduced(wanted, refusal); err != nil {
				return Order{}, err
			}
		}
	}
	return Order{}, fmt.Errorf("%w: the order keeps changing, and is not final", ErrOutcomeUnknown)
}

// reduced returns the lines to confirm after a refusal of one of them.
func reduced(wanted []Units, refusal *Problem) ([]Units, error) {
	if refusal.Status != http.StatusConflict || refusal.Order == nil {
		return nil, &APIError{*refusal}
	}
	at := indexOf(wanted, refusal.PromotionID)
	for i, line := range slices.Backward(wanted) {
		if at < 0 && slices.Contains(itemOf(*refusal.Order, line).Pools, refusal.PromotionID) {
			at = i
		}
	}
	if at < 0 {
		return nil, &APIError{*refusal}
	}
	line, quantity := wanted[at], int64(0)
	switch refusal.Code {
	case CodeNotHeld:
		quantity = itemOf(*refusal.Order, line).Quantity
	case CodeSoldOut:
		quantity = refusal.Remaining
	}
	switch total := refusal.TotalCents; {
	case quantity > 0 && quantity < line.Quantity:
		// The whole total stays, because the remaining units may cost more than their share.
		wanted[at].Quantity = quantity
	case total != nil && refusal.Currency == line.Currency && *total < orZero(line.TotalCents):
		wanted[at] = line.resized(line.Quantity, *total)
	default:
		wanted = slices.Delete(wanted, at, at+1)
	}
	return wanted, nil
}

func settlementOf(order Order, paid []Units) Settlement {
	settlement := Settlement{Order: order}
	for _, line := range paid {
		sold := line.part(0)
		// A returned order still lists its last items.
		if order.State == "confirmed" {
			sold = line.soldPart(itemOf(order, line))
		}
		rest := line.resized(line.Quantity-sold.Quantity, orZero(line.TotalCents)-orZero(sold.TotalCents))
		if sold.Quantity > 0 {
			settlement.Sold = append(settlement.Sold, sold)
		}
		if rest.Quantity > 0 || orZero(rest.TotalCents) > 0 {
			settlement.Unsold = append(settlement.Unsold, rest)
		}
	}
	return settlement
}

func summed(lines []Units) (sums []Units, _ error) {
	if len(lines) == 0 || slices.ContainsFunc(lines, func(line Units) bool { return line.Quantity < 1 }) {
		return nil, invalidRequest("a payment needs at least one item, and each item at least one unit")
	}
	for _, line := range lines {
		if indexOf(sums, line.PromotionID) < 0 {
			sums = append(sums, line.part(0))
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

// itemOf returns an item without units if the order lacks the line's promotion.
func itemOf(order Order, line Units) Item {
	for _, item := range order.Items {
		if item.PromotionID == line.PromotionID {
			return item
		}
	}
	return Item{}
}

// resized leaves a line without a total without one.
func (u Units) resized(quantity, totalCents int64) Units {
	if u.Quantity = quantity; u.TotalCents != nil {
		u.TotalCents = &totalCents
	}
	return u
}

func (u Units) part(quantity int64) Units {
	return u.resized(quantity, share(orZero(u.TotalCents), quantity, u.Quantity))
}

// soldPart has the confirmed value as its total. Without a price in the paid currency, it has its
// share of the payment.
func (u Units) soldPart(item Item) Units {
	quantity := min(u.Quantity, item.Quantity)
	if quantity == 0 || item.PriceCents == nil || item.Currency != u.Currency {
		return u.part(quantity)
	}
	value := item.Quantity * *item.PriceCents
	for _, units := range item.Added {
		value += units.Quantity * (orZero(units.PriceCents) - *item.PriceCents)
	}
	return u.resized(quantity, min(orZero(u.TotalCents), share(value, quantity, item.Quantity)))
}

// share is total * part / whole, without an overflow of the product.
func share(total, part, whole int64) int64 { return total/whole*part + total%whole*part/whole }

func orZero(cents *int64) int64 {
	if cents == nil {
		return 0
	}
	return *cents
}
