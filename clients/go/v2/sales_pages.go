package qiang

// Reads the pages of all current sales. A page that has not changed is not sent again.

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// serverClock follows the server's time on this machine's monotonic clock.
type serverClock struct{ serverTime, readAt time.Time }

func (c serverClock) now() time.Time { return c.serverTime.Add(time.Since(c.readAt)) }

// salesPage never changes.
type salesPage struct {
	sales   []Availability
	next    string // empty on the last page
	isStale bool
	etag    string
}

// readSalesPage returns known if the page has not changed. The page is stale, or rejected, only if
// no other node does better. It sets the clock if the response has a time.
func (c *Client) readSalesPage(ctx context.Context, channel, after string, known *salesPage, clock *serverClock) (page *salesPage, err error) {
	deadline := time.Now().Add(c.config.Timeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	values := query("all", "true", "current", "true", "after", after)
	values.Set("channel", channel)
	req := request{method: http.MethodGet, path: "/v1/availability/list?" + values.Encode(), anyNode: true}
	if known != nil {
		req.etag = known.etag
	}
	var tried []*node
	for range c.transport.nodes.all {
		var result reply
		result, err = c.transport.retry(ctx, deadline, req.route(), read, func() reply { return c.transport.exchange(ctx, req) })
		if err != nil {
			return nil, err
		}
		if page, err = salesPageOf(result, known, clock); err == nil {
			if !page.isStale {
				break
			}
			// The node may be cut off from a cluster that still sells.
			c.transport.health.failed(result.node)
		}
		tried = append(tried, result.node)
		others := slices.DeleteFunc(c.transport.nodes.healthy(), func(one *node) bool { return slices.Contains(tried, one) })
		if len(others) == 0 {
			break
		}
		req.node = others[0]
	}
	return page, err
}

func salesPageOf(result reply, known *salesPage, clock *serverClock) (*salesPage, error) {
	receivedAt := time.Now()
	if result.status == http.StatusNotModified {
		if serverTime, err := time.Parse(time.RFC3339, result.serverTime); err == nil {
			*clock = serverClock{serverTime, receivedAt}
		}
		return known, nil
	}
	var list struct {
		AvailabilityList
		Next json.RawMessage
	}
	if err := decode(http.MethodGet, result, &list); err != nil {
		return nil, err
	}
	page := &salesPage{sales: list.Promotions, isStale: list.Stale, etag: result.etag}
	// Even the last page has "next". A list without it may be incomplete.
	if json.Unmarshal(list.Next, &page.next) != nil || list.Promotions == nil || list.ServerTime.IsZero() {
		return nil, fmt.Errorf("%w: the list of sales is malformed", ErrUnavailable)
	}
	*clock = serverClock{list.ServerTime, receivedAt}
	return page, nil
}
