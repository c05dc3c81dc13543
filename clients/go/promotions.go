package qiang

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
)

// CreatePromotion creates a promotion. Creating it again with the same values is not an error.
func (c *Client) CreatePromotion(ctx context.Context, promotion NewPromotion) (created Promotion, err error) {
	promotion.Draw = promotion.Draw.timeOnly()
	body, err := encode(promotion)
	if err == nil {
		_, err = c.call(ctx, request{method: http.MethodPost, path: "/v1/promotions", body: body}, &created)
	}
	return created, err
}

// GetPromotion reads a promotion.
func (c *Client) GetPromotion(ctx context.Context, id string) (Promotion, error) {
	return onPromotion[Promotion](ctx, c, id, "", request{method: http.MethodGet})
}

// ListPromotions reads the matching promotions page by page. An error ends the sequence.
func (c *Client) ListPromotions(ctx context.Context, filter PromotionFilter) iter.Seq2[Promotion, error] {
	if filter.PromotionIDs != nil && len(filter.PromotionIDs) == 0 {
		return func(func(Promotion, error) bool) {}
	}
	values := query("sku_id", filter.SkuID, "state", filter.State)
	values["promotion_id"] = filter.PromotionIDs
	return list(ctx, c, "/v1/promotions", values, func(page listPage) []Promotion { return page.Promotions })
}

// ChangePromotion changes a promotion. It is not retried after an unknown outcome.
func (c *Client) ChangePromotion(ctx context.Context, id string, change PromotionChange) (Promotion, error) {
	body, err := encodeChange(change)
	if err != nil {
		return Promotion{}, err
	}
	return onPromotion[Promotion](ctx, c, id, "", request{method: http.MethodPatch, body: body, once: true})
}

func encodeChange(change PromotionChange) ([]byte, error) {
	change.Draw = change.Draw.timeOnly()
	body, err := encode(change)
	if err != nil {
		return nil, err
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(body, &fields); err != nil {
		return nil, invalidRequest(err.Error())
	}
	for _, name := range change.Clear {
		fields[name] = json.RawMessage("null")
		if name == "title" {
			fields[name] = json.RawMessage(`""`)
		}
	}
	return encode(fields)
}

// timeOnly drops the fields that the server chooses, so that terms that were read can be sent again.
func (d *Draw) timeOnly() *Draw {
	if d == nil {
		return nil
	}
	return &Draw{At: d.At}
}

// StopPromotion pauses a sale. It is not retried after an unknown outcome.
func (c *Client) StopPromotion(ctx context.Context, id string) (Promotion, error) {
	return onPromotion[Promotion](ctx, c, id, "/stop", request{method: http.MethodPost, once: true})
}

// ResumePromotion continues a sale. It is not retried after an unknown outcome.
func (c *Client) ResumePromotion(ctx context.Context, id string) (Promotion, error) {
	return onPromotion[Promotion](ctx, c, id, "/resume", request{method: http.MethodPost, once: true})
}

// CallOffPromotion ends a sale and releases its held orders, and with refund its paid orders.
func (c *Client) CallOffPromotion(ctx context.Context, id string, refund bool) (Promotion, error) {
	ctx, cancel := context.WithDeadline(ctx, c.deadline(ctx))
	defer cancel()
	type step struct {
		Promotion
		Done *bool `json:"done"`
	}
	req := request{method: http.MethodPost, body: fmt.Appendf(nil, `{"refund":%t}`, refund)}
	for steps := 0; ; steps++ {
		last, err := onPromotion[step](ctx, c, id, "/call-off", req)
		if err != nil && steps > 0 {
			return Promotion{}, fmt.Errorf("%w: the call-off may be incomplete: %v", ErrOutcomeUnknown, err)
		}
		if err != nil || last.Done == nil || *last.Done {
			return last.Promotion, err
		}
	}
}

// DeletePromotion deletes a promotion. Its orders remain.
func (c *Client) DeletePromotion(ctx context.Context, id string) (Promotion, error) {
	return onPromotion[Promotion](ctx, c, id, "", request{method: http.MethodDelete})
}

// Availability reads the state, stock and price for a product page. The data can be up to 2 s old.
func (c *Client) Availability(ctx context.Context, promotionID string) (availability Availability, err error) {
	path := "/v1/availability?" + query("promotion_id", promotionID).Encode()
	_, err = c.call(ctx, request{method: http.MethodGet, path: path}, &availability)
	return availability, err
}

func onPromotion[T any](ctx context.Context, c *Client, id, action string, req request) (response T, err error) {
	if req.path, err = resourcePath("promotions", id, action); err == nil {
		_, err = c.call(ctx, req, &response)
	}
	return response, err
}
