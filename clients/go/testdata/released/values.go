package main

// One literal without field names for each released struct.

import (
	"crypto/tls"
	"encoding/json"
	"log/slog"
	"time"

	"qiang"
)

var (
	at    = time.Date(2027, 11, 11, 12, 0, 0, 0, time.UTC)
	seven = int64(7)
	yes   = true
	names = []string{"a"}
	keys  = map[string]string{"card": "c"}

	config = qiang.Config{nil, "token", &tls.Config{}, time.Minute, time.Minute, true, slog.Default()}

	units       = []qiang.Units{{"P", 2}}
	grab        = qiang.Grab{"o", "alice", "::1", "app", units, keys}
	item        = qiang.Item{"P", 2, &seven, "CNY", []qiang.AddedUnits{{1, &seven, "CNY", at}}}
	grant       = qiang.GrabResult{true, "o", true, at, []qiang.GrantedItem{{item, 3}}, nil}
	waiting     = qiang.GrabOrWaitResult{qiang.GrabResult{OrderID: "o"}, true, &seven}
	order       = qiang.Order{"o", "held", "alice", "::1", "app", []qiang.Item{item}, &at, &at, &at, "user", &seven, true, true}
	updated     = qiang.OrderResult{true, order, nil}
	cancel      = qiang.Cancel{"user", true, names}
	orderChange = qiang.OrderChange{units, true, &yes, &at, "bob", units, keys}
	orderFilter = qiang.OrderFilter{"P", "alice", "held", at}

	problem  = qiang.Problem{409, qiang.CodeSoldOut, "detail", "field", "P", 1, &order, names, 2, "oldest", "h", "card"}
	rejected = qiang.APIError{problem}

	limits = qiang.Limits{1, 2, 3, 4, 64, map[string]int64{"card": 1}, 5, true}
	rate   = qiang.Rate{1000, 0, 1, 2, true}
	price  = qiang.Price{2, 1, "CNY"}
	terms  = qiang.Terms{"title", &at, &at, &limits, &rate, 6, names, &price, &qiang.WaitingList{100}, &qiang.Draw{at, "", ""}, names}

	newPromotion    = qiang.NewPromotion{"P", 10, 1, names, terms}
	promotion       = qiang.Promotion{newPromotion, 1, 2, 3, 4, 5, 6, "active", &seven, 8, at, &seven, 9}
	promotionFilter = qiang.PromotionFilter{names, "sku", "active"}
	availability    = qiang.Availability{"P", "active", 1, "promotion", &seven, "CNY", &at, &at, at, &seven}

	feedOptions = qiang.FeedOptions{qiang.FeedPosition{"1", "h"}, names, "P", true}
	change      = qiang.Change{
		"2", "order.changed", at, "o", "P", "alice", "user", true, &at, []qiang.ChangeItem{{item, 1, 2}},
		true, true, "admin", names, names, names, json.RawMessage(nil),
	}
)

// These types are comparable, so they can be map keys.
var (
	_ map[qiang.AddedUnits]bool
	_ map[qiang.Availability]bool
	_ map[qiang.Draw]bool
	_ map[qiang.FeedPosition]bool
	_ map[qiang.OrderFilter]bool
	_ map[qiang.Price]bool
	_ map[qiang.Rate]bool
	_ map[qiang.Units]bool
	_ map[qiang.WaitingList]bool
)

// A program's own struct with the same fields can be converted.
var _ = qiang.WaitingList(struct{ Max int64 }{100})
