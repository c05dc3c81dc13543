package qiang

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strconv"
	"time"
)

const (
	// feedWait is how long a node holds a request when there is no new change.
	feedWait = 10 * time.Second
	// feedPause is the pause before a feed tries again after all nodes have failed.
	feedPause = time.Second
)

// FeedPosition is a place in the change feed. Store both fields together.
type FeedPosition struct {
	// Cursor may also be empty for the oldest available change, or "now" for the end of the feed.
	Cursor string `json:"cursor"`
	// With History, a restore fails the read with other_history instead of skipping changes.
	History string `json:"history"`
}

// FeedOptions selects changes. The zero value follows all changes from the oldest.
type FeedOptions struct {
	_ extensible

	After FeedPosition
	// Types may also have "order.*" and "promotion.*".
	Types       []string
	PromotionID string
	// StopAtEnd ends the sequence at the end of the feed, instead of waiting for new changes.
	StopAtEnd bool
	// OrderID selects the changes of one order.
	OrderID string
}

// UnmarshalJSON tolerates a newer type that uses the same field names for other things.
func (c *Change) UnmarshalJSON(data []byte) error {
	var head struct {
		Cursor, Type string
		At           time.Time
	}
	if err := json.Unmarshal(data, &head); err != nil {
		return err
	}
	*c = Change{Cursor: head.Cursor, Type: head.Type, At: head.At, Raw: slices.Clone(data)}
	if !slices.Contains(changeTypes, c.Type) {
		return nil
	}
	type fields Change
	return json.Unmarshal(data, (*fields)(c))
}

// Feed reads the changes in commit order. It is for one goroutine.
type Feed struct {
	client   *Client
	options  FeedOptions
	position FeedPosition
}

// Changes returns a reader of the change feed.
func (c *Client) Changes(options FeedOptions) *Feed {
	return &Feed{client: c, options: options, position: options.After}
}

// Position is the position after the last change that was returned. Store it when you have
// processed that change.
func (f *Feed) Position() FeedPosition { return f.position }

// All returns the changes after Position. An error ends the sequence, and so does the end of ctx.
// Without StopAtEnd, the sequence outlasts any outage of the cluster.
func (f *Feed) All(ctx context.Context) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		for {
			page, err := f.readPage(ctx)
			if errors.Is(err, ErrUnavailable) && !f.options.StopAtEnd && !f.client.closing.Load() && ctx.Err() == nil {
				f.client.config.Logger.Warn("qiang: cannot read the change feed, and will try again", "error", err)
				sleep(ctx, feedPause)
				continue
			}
			if err != nil {
				yield(Change{}, err)
				return
			}
			for _, change := range page.Changes {
				f.position = FeedPosition{change.Cursor, page.History}
				if !yield(change, nil) {
					return
				}
			}
			f.position = FeedPosition{page.Next, page.History}
			if f.options.StopAtEnd && page.Next >= page.End {
				return
			}
		}
	}
}

type changePage struct {
	Changes            []Change
	Next, End, History string
}

func (f *Feed) readPage(ctx context.Context) (page changePage, err error) {
	req := request{method: http.MethodGet}
	// "now" is resolved without waiting. A retry of a long poll would move it, and skip changes.
	if !f.options.StopAtEnd && f.position.Cursor != "now" {
		req.wait = feedWait
	}
	values := query("after", cmp.Or(f.position.Cursor, "0"), "history", f.position.History,
		"promotion_id", f.options.PromotionID, "order_id", f.options.OrderID,
		"wait_ms", strconv.FormatInt(req.wait.Milliseconds(), 10))
	values["type"] = f.options.Types
	req.path = "/v1/changes?" + values.Encode()
	ctx, cancel := context.WithTimeout(ctx, f.client.config.Timeout+req.wait)
	defer cancel()
	_, err = f.client.call(ctx, req, &page)
	if err == nil && (page.Next == "" || page.End == "" || page.History == "") {
		err = fmt.Errorf("%w: the response is not a page of the change feed", ErrUnavailable)
	}
	return page, err
}
