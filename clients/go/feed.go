package qiang

import (
	"context"
	"encoding/json"
	"iter"
	"time"

	v2 "qiang/v2"
)

// FeedPosition is a place in the change feed. Store both fields together.
type FeedPosition = v2.FeedPosition

// FeedOptions selects changes. The zero value follows all changes from the oldest.
type FeedOptions struct {
	After FeedPosition
	// Types may also have "order.*" and "promotion.*".
	Types       []string
	PromotionID string
	// StopAtEnd ends the sequence at the end of the feed, instead of waiting for new changes.
	StopAtEnd bool
}

// Change is an entry of the change feed. Fields that its type lacks are zero.
type Change struct {
	Cursor      string       `json:"cursor"`
	Type        string       `json:"type"`
	At          time.Time    `json:"at"`
	OrderID     string       `json:"order_id"`
	PromotionID string       `json:"promotion_id"`
	Pin         string       `json:"pin"`
	Reason      string       `json:"reason"`
	Paid        bool         `json:"paid"`
	PayBy       *time.Time   `json:"pay_by"`
	Items       []ChangeItem `json:"items"`
	DrawEntry   bool         `json:"draw_entry"`
	Served      bool         `json:"served"`
	// By is the name of the token that made an audited change.
	By string `json:"by"`
	// OrderIDs are the orders from which "buyer.erased" removed an account. Of those, HandedOverIDs
	// belong to another account now, and another account had grabbed ReceivedIDs.
	OrderIDs      []string `json:"order_ids"`
	HandedOverIDs []string `json:"handed_over_ids"`
	ReceivedIDs   []string `json:"received_ids"`
	// Raw has all fields as they were sent.
	Raw json.RawMessage `json:"-"`
}

// ChangeItem is an item of an order in a change.
type ChangeItem struct {
	Item
	// Released is the number of units that the change gave back.
	Released int64 `json:"released"`
	// Taken is the number of units that the exchange added.
	Taken int64 `json:"taken"`
}

// UnmarshalJSON tolerates a newer type that uses the same field names for other things.
func (c *Change) UnmarshalJSON(data []byte) error { return unmarshalAs[v2.Change](data, c) }

// Feed reads the changes in commit order. It is for one goroutine.
type Feed struct{ feed v2.Feed }

// Changes returns a reader of the change feed.
func (c *Client) Changes(options FeedOptions) *Feed {
	return &Feed{*c.client.Changes(convert[v2.FeedOptions](options))}
}

// Position is the position after the last change that was returned.
func (f *Feed) Position() FeedPosition { return f.feed.Position() }

// All calls [v2.Feed.All].
func (f *Feed) All(ctx context.Context) iter.Seq2[Change, error] {
	return results[Change](f.feed.All(ctx))
}
