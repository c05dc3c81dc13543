package qiang

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"time"
)

// cancelTimeout is how long the cancel of an abandoned grab is retried in the background.
const cancelTimeout = time.Minute

// grabRequest is a grab in a batch.
type grabRequest struct {
	Grab
	Wait    bool `json:"wait,omitempty"`
	Replace bool `json:"replace,omitempty"`
}

// closingRequest is a settle, a confirm or a cancel in a batch.
type closingRequest struct {
	OrderID string            `json:"order_id"`
	Items   []Units           `json:"items,omitempty"`
	Keys    map[string]string `json:"keys,omitempty"`
	*Cancel
}

// Grab reserves stock for an order. A refusal such as sold_out is a result, not an error.
func (c *Client) Grab(ctx context.Context, grab Grab) (GrabResult, error) {
	result, err := c.grab(ctx, grabRequest{Grab: grab})
	if result.Waiting {
		refusal := &Problem{Status: http.StatusConflict, Code: CodeOrderWaiting, Detail: "the order is on a waiting list"}
		return GrabResult{OrderID: grab.OrderID, Refusal: refusal}, nil
	}
	return result.GrabResult, err
}

// GrabOrWait is like Grab for one promotion, but joins its waiting list if too few units are free,
// or enters its draw.
func (c *Client) GrabOrWait(ctx context.Context, grab Grab) (GrabOrWaitResult, error) {
	return c.grab(ctx, grabRequest{Grab: grab, Wait: true})
}

func (c *Client) grab(ctx context.Context, grab grabRequest) (GrabOrWaitResult, error) {
	if c.closing.Load() {
		return GrabOrWaitResult{}, errClosed
	}
	body, err := encodeGrab(grab)
	if err != nil {
		return GrabOrWaitResult{}, err
	}
	deadline := c.deadline(ctx)
	newUntil := c.transport.health.beginGrab(deadline)
	if c.transport.health.refuses(newUntil) {
		_, err := c.transport.retry(ctx, deadline, "grab", idempotent, c.transport.health.refusal)
		return GrabOrWaitResult{GrabResult: GrabResult{OrderID: grab.OrderID}}, err
	}
	leave := c.orders.enter(ctx, deadline, grab.OrderID)
	last, err := c.sendGrab(ctx, deadline, newUntil, body)
	result, err := grabResult(last, err)
	result.OrderID = grab.OrderID

	// A promotion may have refused this copy, but could still grant a copy that is stuck in another node.
	mayBeGranted := errors.Is(err, ErrOutcomeUnknown) ||
		(last.uncertain && last.isRefusal() && last.problem.PromotionID != "" && last.problem.Order == nil)
	if mayBeGranted && c.config.CancelAbandoned && !grab.Replace {
		go c.cancelAbandoned(grab.OrderID, slices.Clone(grab.Items), leave)
	} else {
		leave()
	}
	return result, err
}

// sendGrab stops retrying if an outage becomes known while the grab is new and has had no effect.
func (c *Client) sendGrab(ctx context.Context, deadline, newUntil time.Time, body []byte) (reply, error) {
	uncertain := false
	return c.transport.retry(ctx, deadline, "grab", idempotent, func() reply {
		if !uncertain && c.transport.health.refusesAfterProbes(ctx, deadline, newUntil) {
			return c.transport.health.refusal()
		}
		result := c.batcher.send(ctx, deadline, body)
		uncertain = uncertain || result.uncertain
		return result
	})
}

func encodeGrab(grab grabRequest) ([]byte, error) {
	// An empty list is not sent, so the server would grant the item without checking its SKU.
	for _, item := range grab.Items {
		if item.SkuIDs != nil && len(item.SkuIDs) == 0 {
			return nil, invalidRequest("sku_ids must not be empty")
		}
	}

	if body, ok := encodeGrabFast(grab); ok {
		return body, nil
	}
	return encode(map[string]grabRequest{"grab": grab})
}

func grabResult(last reply, err error) (result GrabOrWaitResult, _ error) {
	if err != nil {
		return result, err
	}
	if last.isRefusal() {
		result.Refusal = last.problem
		return result, nil
	}
	if grant, ok := decodeGrantFast(last.body); ok {
		return GrabOrWaitResult{GrabResult: grant}, nil
	}
	var grant struct {
		Outcome  string
		Replayed bool
		PayBy    time.Time `json:"pay_by"`
		Items    []GrantedItem
		Position *int64
		Changed  bool
		Order    *Order
	}
	if err := decode(http.MethodPost, last, &grant); err != nil {
		return result, err
	}
	switch grant.Outcome {
	case "granted":
		result.GrabResult = GrabResult{Granted: true, Replayed: grant.Replayed, PayBy: grant.PayBy, Items: grant.Items}
		result.Changed, result.Order = grant.Changed, grant.Order
	case "waiting":
		result.Waiting, result.Position, result.Replayed = true, grant.Position, grant.Replayed
	default:
		unknown := fmt.Errorf("%w: the outcome %q is not known", ErrOutcomeUnknown, grant.Outcome)
		return result, &requestError{unknown, last.requestID}
	}
	return result, nil
}

// cancelAbandoned takes over the grab's place in the queue of its order.
func (c *Client) cancelAbandoned(orderID string, items []Units, leave func()) {
	defer leave()
	var promotionIDs []string
	for _, item := range items {
		promotionIDs = append(promotionIDs, item.PromotionID)
	}
	body := abandonment(promotionIDs)
	ctx, deadline := context.Background(), time.Now().Add(cancelTimeout)
	if _, err := orderResult(c.closeOrder(ctx, deadline, "cancel", closingRequest{OrderID: orderID, Cancel: &body})); err != nil {
		c.config.Logger.Warn("qiang: cannot cancel an abandoned order; it may hold stock until it expires",
			"order_id", orderID, "error", err)
	}
}

func abandonment(promotionIDs []string) Cancel {
	return Cancel{Reason: "downstream", PromotionIDs: slices.Compact(slices.Sorted(slices.Values(promotionIDs)))}
}

// Abandon gives up an order id for good: it releases its units, or blocks a grab that has not
// arrived yet. promotionIDs are those of the grab. A confirmed order stays, and the refusal is
// CodeOrderConfirmed. The context of an aborted grab has ended, so pass a new one.
func (c *Client) Abandon(ctx context.Context, orderID string, promotionIDs []string) (OrderResult, error) {
	return c.Cancel(ctx, orderID, abandonment(promotionIDs))
}

// Confirm marks all that an order holds as paid. For a cart, or after Reserve, use [Client.Settle].
func (c *Client) Confirm(ctx context.Context, orderID string) (OrderResult, error) {
	return orderResult(c.onOrder(ctx, orderID, func(deadline time.Time) (reply, error) {
		return c.closeOrder(ctx, deadline, "confirm", closingRequest{OrderID: orderID})
	}))
}

// ConfirmItems marks only these items as paid. Unlike Settle, it leaves a refused order as it is.
func (c *Client) ConfirmItems(ctx context.Context, orderID string, items []Units) (OrderResult, error) {
	// An empty list is not sent, so the server would confirm the whole order.
	if len(items) == 0 {
		return OrderResult{}, invalidRequest("items must not be empty")
	}
	return orderResult(c.onOrder(ctx, orderID, func(deadline time.Time) (reply, error) {
		return c.closeOrder(ctx, deadline, "confirm", closingRequest{OrderID: orderID, Items: withoutSkus(items)})
	}))
}

// Cancel releases all units of an order.
func (c *Client) Cancel(ctx context.Context, orderID string, cancel Cancel) (OrderResult, error) {
	// An empty list is not sent, so the server would take all items off sale if Restock is false.
	if cancel.Missing != nil && len(cancel.Missing) == 0 {
		return OrderResult{}, invalidRequest("missing must not be empty")
	}
	return orderResult(c.onOrder(ctx, orderID, func(deadline time.Time) (reply, error) {
		return c.closeOrder(ctx, deadline, "cancel", closingRequest{OrderID: orderID, Cancel: &cancel})
	}))
}

// GetOrder reads an order.
func (c *Client) GetOrder(ctx context.Context, orderID string) (order Order, err error) {
	req := request{method: http.MethodGet}
	result, err := c.requestOnOrder(ctx, orderID, req)
	if err == nil {
		err = decode(req.method, result, &order)
	}
	return order, err
}

// ChangeOrder releases or takes units, moves the payment deadline or transfers the order.
// It is not retried after an unknown outcome. It checks no SKUs, so Take must not name any.
func (c *Client) ChangeOrder(ctx context.Context, orderID string, change OrderChange) (OrderResult, error) {
	if slices.ContainsFunc(change.Take, func(line Units) bool { return line.SkuIDs != nil }) {
		return OrderResult{}, invalidRequest("take must not have sku_ids, because only a grab checks them")
	}
	change.Items = withoutSkus(change.Items)

	body, err := encode(change)
	if err != nil {
		return OrderResult{}, err
	}
	return orderResult(c.requestOnOrder(ctx, orderID, request{method: http.MethodPatch, body: body, once: true}))
}

// ListOrders reads the matching orders page by page, also across a failover. An error ends the
// sequence.
func (c *Client) ListOrders(ctx context.Context, filter OrderFilter) iter.Seq2[Order, error] {
	values := query("promotion_id", filter.PromotionID, "pin", filter.Pin, "state", filter.State)
	if !filter.PayBefore.IsZero() {
		values.Set("pay_before", filter.PayBefore.Format(time.RFC3339Nano))
	}
	return func(yield func(Order, error) bool) {
		seen := map[string]bool{}
		for page, err := range c.pages(ctx, "/v1/orders", values) {
			if err != nil {
				yield(Order{}, err)
				return
			}
			for _, order := range page.Orders {
				if page.MayRepeat && seen[order.OrderID] {
					continue
				}
				seen[order.OrderID] = true
				if !yield(order, nil) {
					return
				}
			}
		}
	}
}

// Erase removes a buyer's account from its orders, and returns their number. It cannot be undone.
// While the account has held or waiting orders, the error is an [*APIError] with the code open_orders.
func (c *Client) Erase(ctx context.Context, pin string) (erasedOrders int64, err error) {
	type step struct {
		ErasedOrders int64 `json:"erased_orders"`
	}
	path, err := resourcePath("pins", pin, "/erase")
	if err != nil {
		return 0, err
	}
	steps, err := untilDone[step](ctx, c, "erasure", request{method: http.MethodPost, path: path})
	for _, done := range steps {
		erasedOrders += done.ErasedOrders
	}
	return erasedOrders, err
}

func (c *Client) closeOrder(ctx context.Context, deadline time.Time, kind string, req closingRequest) (reply, error) {
	body, err := encodeClosing(kind, req)
	if err != nil {
		return reply{}, err
	}
	return c.transport.retry(ctx, deadline, kind, idempotent, func() reply { return c.batcher.send(ctx, deadline, body) })
}

func encodeClosing(kind string, req closingRequest) ([]byte, error) {
	if body, ok := encodeClosingFast(kind, req); ok {
		return body, nil
	}
	return encode(map[string]closingRequest{kind: req})
}

func (c *Client) onOrder(ctx context.Context, orderID string, run func(deadline time.Time) (reply, error)) (reply, error) {
	if c.closing.Load() {
		return reply{}, errClosed
	}
	deadline := c.deadline(ctx)
	defer c.orders.enter(ctx, deadline, orderID)()
	return run(deadline)
}

func (c *Client) requestOnOrder(ctx context.Context, orderID string, req request) (result reply, err error) {
	if req.path, err = resourcePath("orders", orderID, ""); err != nil {
		return reply{}, err
	}
	return c.onOrder(ctx, orderID, func(deadline time.Time) (reply, error) { return c.execute(ctx, deadline, req) })
}

func orderResult(last reply, err error) (result OrderResult, _ error) {
	if err != nil {
		return result, err
	}
	if last.isRefusal() {
		return OrderResult{Refusal: last.problem}, nil
	}
	if order, ok := decodePaidOrderFast(last.body); ok {
		return OrderResult{OK: true, Order: order}, nil
	}

	var order Order
	err = decode(http.MethodPost, last, &order)
	return OrderResult{OK: err == nil, Order: order}, err
}
