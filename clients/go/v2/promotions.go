package qiang

import (
	"context"
	"errors"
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
	return c.onPromotion(ctx, id, "", request{method: http.MethodGet})
}

// ListPromotions reads the matching promotions page by page. An error ends the sequence.
func (c *Client) ListPromotions(ctx context.Context, filter PromotionFilter) iter.Seq2[Promotion, error] {
	if filter.PromotionIDs != nil && len(filter.PromotionIDs) == 0 {
		return func(func(Promotion, error) bool) {}
	}
	values := query("sku_id", filter.SkuID, "state", filter.State)
	values["promotion_id"] = filter.PromotionIDs
	return func(yield func(Promotion, error) bool) {
		for page, err := range c.pages(ctx, "/v1/promotions", values) {
			if err != nil {
				yield(Promotion{}, err)
				return
			}
			for _, promotion := range page.Promotions {
				if !yield(promotion, nil) {
					return
				}
			}
		}
	}
}

// Patch is a JSON merge patch with the field names of the HTTP API. A nil value removes its field.
type Patch map[string]any

// MergePromotion changes single fields: Patch{"limits": Patch{"per_ip": 500}} keeps the other limits.
// It is not retried after an unknown outcome.
func (c *Client) MergePromotion(ctx context.Context, id string, patch Patch) (Promotion, error) {
	body, err := encode(patch)
	if err != nil {
		return Promotion{}, err
	}
	req := request{method: http.MethodPatch, body: body, once: true, contentType: "application/merge-patch+json"}
	return c.onPromotion(ctx, id, "", req)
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
	return c.onPromotion(ctx, id, "/stop", request{method: http.MethodPost, once: true})
}

// ResumePromotion continues a sale. It is not retried after an unknown outcome.
func (c *Client) ResumePromotion(ctx context.Context, id string) (Promotion, error) {
	return c.onPromotion(ctx, id, "/resume", request{method: http.MethodPost, once: true})
}

// CallOffPromotion ends a sale and releases its held orders, and with refund its paid orders.
func (c *Client) CallOffPromotion(ctx context.Context, id string, refund bool) (Promotion, error) {
	path, err := resourcePath("promotions", id, "/call-off")
	if err != nil {
		return Promotion{}, err
	}
	req := request{method: http.MethodPost, path: path, body: fmt.Appendf(nil, `{"refund":%t}`, refund)}
	steps, err := untilDone[Promotion](ctx, c, "call-off", req)
	if err != nil {
		return Promotion{}, err
	}
	return steps[len(steps)-1], nil
}

// DeletePromotion deletes a promotion. Its orders remain.
func (c *Client) DeletePromotion(ctx context.Context, id string) (Promotion, error) {
	return c.onPromotion(ctx, id, "", request{method: http.MethodDelete})
}

// Availability reads the state, stock and price for a product page. The data can be up to 2 s old.
func (c *Client) Availability(ctx context.Context, promotionID string) (Availability, error) {
	return c.AvailabilityOn(ctx, promotionID, "")
}

// AvailabilityOn is like Availability, and shows what a buyer on this sales channel gets.
func (c *Client) AvailabilityOn(ctx context.Context, promotionID, channel string) (availability Availability, err error) {
	path := "/v1/availability?" + query("promotion_id", promotionID, "channel", channel).Encode()
	_, err = c.call(ctx, request{method: http.MethodGet, path: path, anyNode: true}, &availability)
	return availability, err
}

// AvailabilityList reads the running and coming promotions of some SKUs, and some promotions by id.
// The data can be up to 2 s old. It is older, and Stale, only if no node has a leader.
func (c *Client) AvailabilityList(ctx context.Context, wanted AvailabilityQuery) (AvailabilityList, error) {
	ctx, cancel := context.WithDeadline(ctx, c.deadline(ctx))
	defer cancel()
	values := query("channel", wanted.Channel)
	values["sku_id"], values["promotion_id"] = wanted.SkuIDs, wanted.PromotionIDs
	if wanted.Current {
		values.Set("current", "true")
	}
	req := request{method: http.MethodGet, path: "/v1/availability/list?" + values.Encode(), anyNode: true}
	var last AvailabilityList
	for range c.transport.nodes.all {
		var list AvailabilityList
		from, err := c.call(ctx, req, &list)
		if last.Stale && errors.Is(err, ErrUnavailable) {
			break
		}
		if err != nil || !list.Stale {
			return list, err
		}
		last = list
		// The node may be cut off from a cluster that still sells.
		c.transport.health.failed(from)
		if len(c.transport.nodes.healthy()) == 0 {
			break
		}
	}
	return last, nil
}

func (c *Client) onPromotion(ctx context.Context, id, action string, req request) (response Promotion, err error) {
	if req.path, err = resourcePath("promotions", id, action); err == nil {
		_, err = c.call(ctx, req, &response)
	}
	return response, err
}
