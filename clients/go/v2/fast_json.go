package qiang

// encoding/json would take half of the processor time of a batched call. The functions in this file
// handle the usual form of a grab, a settle, a confirm and their results. For anything else they
// return false, and the caller uses encoding/json.

import (
	"bytes"
	"encoding/json"
	"strconv"
	"time"
)

// isPlain reports whether text is the same inside a JSON string.
func isPlain[T string | []byte](text T) bool {
	for i := range len(text) {
		if c := text[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return false
		}
	}
	return true
}

func encodeGrabFast(grab grabRequest) ([]byte, bool) {
	if grab.Wait || len(grab.Keys) > 0 || len(grab.Items) == 0 {
		return nil, false
	}

	w := writer{out: make([]byte, 0, 256)}
	w.text(`{"grab":{"order_id":"`, grab.OrderID)
	w.text(`,"pin":"`, grab.Pin)
	w.text(`,"ip":"`, grab.IP)
	w.text(`,"channel":"`, grab.Channel)
	w.items(grab.Items)
	if grab.Replace {
		w.raw(`,"replace":true`)
	}
	if grab.Revision != 0 {
		w.number(`,"revision":`, grab.Revision)
	}
	return w.finish()
}

func encodeClosingFast(kind string, req closingRequest) ([]byte, bool) {
	if len(req.Keys) > 0 || req.Cancel != nil {
		return nil, false
	}

	w := writer{out: make([]byte, 0, 176)}
	w.text(`{"`, kind)
	w.text(`:{"order_id":"`, req.OrderID)
	if len(req.Items) > 0 {
		w.items(req.Items)
	}
	return w.finish()
}

// writer builds one request of a batch. After a failure, its output has no meaning.
type writer struct {
	out    []byte
	failed bool
}

func (w *writer) raw(text string) { w.out = append(w.out, text...) }

// text writes a string without escapes. The prefix includes its opening quote.
func (w *writer) text(prefix, value string) {
	w.out = append(append(append(w.out, prefix...), value...), '"')
	w.failed = w.failed || !isPlain(value)
}

func (w *writer) number(prefix string, value int64) {
	w.out = strconv.AppendInt(append(w.out, prefix...), value, 10)
}

// items needs at least one item.
func (w *writer) items(items []Units) {
	separator := `,"items":[{"promotion_id":"`
	for _, item := range items {
		w.text(separator, item.PromotionID)
		w.number(`,"quantity":`, item.Quantity)
		if item.TotalCents != nil {
			w.number(`,"total_cents":`, *item.TotalCents)
		}
		if item.Currency != "" {
			w.text(`,"currency":"`, item.Currency)
		}
		if len(item.SkuIDs) > 0 {
			before := `,"sku_ids":["`
			for _, skuID := range item.SkuIDs {
				w.text(before, skuID)
				before = `,"`
			}
			w.raw("]")
		}
		separator = `},{"promotion_id":"`
	}
	w.raw("}]")
}

func (w *writer) finish() ([]byte, bool) {
	w.raw("}}")
	return w.out, !w.failed && len(w.out) <= requestBytesMax
}

// splitResultsFast finds the objects in the response to a batch. It does not validate their content.
func splitResultsFast(body []byte, count int) ([]json.RawMessage, bool) {
	s := scanner{rest: body}
	s.expect(`{"results":[`)
	results := make([]json.RawMessage, 0, count)
	for more := true; more && !s.failed; more = s.accept(",") {
		results = append(results, s.object())
	}
	return results, !s.failed && string(s.rest) == "]}"
}

func decodeGrantFast(body []byte) (GrabResult, bool) {
	s := scanner{rest: body}
	grant := GrabResult{Granted: true, OrderID: string(s.text(`{"status":200,"order_id":"`))}
	grant.Replayed = s.flag(`,"outcome":"granted","replayed":`)
	grant.PayBy = s.time(`,"pay_by":"`)
	s.expect(`,"items":[`)
	for more := true; more && !s.failed; more = s.accept(",") {
		var item GrantedItem
		item.PromotionID = string(s.text(`{"promotion_id":"`))
		item.Quantity = s.number(`,"quantity":`)
		item.Remaining = s.number(`,"remaining":`)
		if !s.accept("}") {
			price := s.number(`,"price_cents":`)
			item.PriceCents, item.Currency = &price, string(s.text(`,"currency":"`))
			s.expect("}")
		}
		grant.Items = append(grant.Items, item)
	}
	return grant, !s.failed && string(s.rest) == "]}"
}

// decodeSettlementFast handles a payment whose units were all sold.
func decodeSettlementFast(body []byte) (settlement Settlement, _ bool) {
	s := scanner{rest: body}
	s.expect(`{"status":200,"sold":[`)
	for more := true; more && !s.failed; more = s.accept(",") {
		var line Units
		line.PromotionID = string(s.text(`{"promotion_id":"`))
		line.Quantity = s.number(`,"quantity":`)
		if !s.accept("}") {
			line.TotalCents = Ptr(s.number(`,"total_cents":`))
			line.Currency = string(s.text(`,"currency":"`))
			s.expect("}")
		}
		settlement.Sold = append(settlement.Sold, line)
	}

	s.expect(`],"unsold":[],"order":{`)
	s.paidOrder(&settlement.Order)
	return settlement, !s.failed && string(s.rest) == "}}"
}

func decodePaidOrderFast(body []byte) (order Order, _ bool) {
	s := scanner{rest: body}
	s.expect(`{"status":200,`)
	s.paidOrder(&order)
	return order, !s.failed && string(s.rest) == "}"
}

// paidOrder reads the fields of a confirmed order, without the braces around them.
func (s *scanner) paidOrder(order *Order) {
	order.OrderID, order.State = string(s.text(`"order_id":"`)), "confirmed"
	order.Pin = string(s.text(`,"state":"confirmed","pin":"`))
	order.IP = string(s.text(`,"ip":"`))
	order.Channel = string(s.text(`,"channel":"`))

	s.expect(`,"items":[`)
	for more := true; more && !s.failed; more = s.accept(",") {
		var item Item
		item.PromotionID = string(s.text(`{"promotion_id":"`))
		item.Quantity = s.number(`,"quantity":`)
		if !s.accept("}") {
			item.PriceCents = Ptr(s.number(`,"price_cents":`))
			item.Currency = string(s.text(`,"currency":"`))
			item.RefundedCents = Ptr(s.number(`,"refunded_cents":`))
			s.expect("}")
		}
		order.Items = append(order.Items, item)
	}

	times := &[...]time.Time{
		s.time(`],"granted_at":"`), s.time(`,"pay_by":"`), s.time(`,"closed_at":"`), s.time(`,"reason":null,"confirmed_at":"`),
	}
	order.GrantedAt, order.PayBy, order.ClosedAt, order.ConfirmedAt = &times[0], &times[1], &times[2], &times[3]
	if s.accept(",") {
		order.Revision = s.number(`"revision":`)
		order.Reusable = Ptr(s.flag(`,"reusable":`))
	}
}

// scanner reads from the start of rest. After a failure, its results have no meaning.
type scanner struct {
	rest   []byte
	failed bool
}

func (s *scanner) accept(prefix string) bool {
	found := len(s.rest) >= len(prefix) && string(s.rest[:len(prefix)]) == prefix
	if found {
		s.rest = s.rest[len(prefix):]
	}
	return found
}

func (s *scanner) expect(prefix string) { s.failed = !s.accept(prefix) || s.failed }

// text reads a string without escapes. The prefix includes its opening quote.
func (s *scanner) text(prefix string) []byte {
	s.expect(prefix)
	value, rest, found := bytes.Cut(s.rest, []byte(`"`))
	s.rest, s.failed = rest, s.failed || !found || !isPlain(value)
	return value
}

func (s *scanner) number(prefix string) (value int64) {
	const digitsMax = 18 // cannot overflow
	s.expect(prefix)
	digits := 0
	for ; digits < min(len(s.rest), digitsMax) && s.rest[digits] >= '0' && s.rest[digits] <= '9'; digits++ {
		value = value*10 + int64(s.rest[digits]-'0')
	}
	hasLeadingZero := digits > 1 && s.rest[0] == '0'
	s.rest, s.failed = s.rest[digits:], s.failed || digits == 0 || hasLeadingZero
	return value
}

func (s *scanner) flag(prefix string) bool {
	s.expect(prefix)
	if s.accept("true") {
		return true
	}
	s.expect("false")
	return false
}

// time is like text for a time.
func (s *scanner) time(prefix string) (value time.Time) {
	text := s.text(prefix)
	s.failed = s.failed || value.UnmarshalText(text) != nil
	return value
}

func (s *scanner) object() []byte {
	data, depth, inString := s.rest, 0, false
	s.expect("{")
	for i := 0; i < len(data) && !s.failed; i++ {
		switch c := data[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case c == '{' && !inString:
			depth++
		case c == '}' && !inString:
			if depth--; depth == 0 {
				s.rest = data[i+1:]
				return data[:i+1]
			}
		}
	}
	s.failed = true
	return nil
}
