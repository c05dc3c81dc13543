package qiang

// encoding/json would take half of the processor time of a batched grab. The functions in this file
// handle the usual form of a grab and of its result. For anything else they return false, and the
// caller uses encoding/json.

import (
	"bytes"
	"encoding/json"
	"strconv"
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
	if grab.Wait || len(grab.Keys) > 0 {
		return nil, false
	}
	out, ok := make([]byte, 0, 192), true
	add := func(before, value string) {
		out = append(append(out, before...), value...)
		ok = ok && isPlain(value)
	}
	add(`{"grab":{"order_id":"`, grab.OrderID)
	add(`","pin":"`, grab.Pin)
	add(`","ip":"`, grab.IP)
	add(`","channel":"`, grab.Channel)
	separator := `","items":[{"promotion_id":"`
	for _, item := range grab.Items {
		add(separator, item.PromotionID)
		out = strconv.AppendInt(append(out, `","quantity":`...), item.Quantity, 10)
		if item.TotalCents != nil {
			out = strconv.AppendInt(append(out, `,"total_cents":`...), *item.TotalCents, 10)
		}
		if item.Currency != "" {
			add(`,"currency":"`, item.Currency)
			out = append(out, '"')
		}
		if len(item.SkuIDs) > 0 {
			before := `,"sku_ids":["`
			for _, skuID := range item.SkuIDs {
				add(before, skuID)
				before = `","`
			}
			out = append(out, `"]`...)
		}
		separator = `},{"promotion_id":"`
	}
	out = append(out, "}]"...)
	if grab.Replace {
		out = append(out, `,"replace":true`...)
	}
	if grab.Revision != 0 {
		out = strconv.AppendInt(append(out, `,"revision":`...), grab.Revision, 10)
	}
	out = append(out, "}}"...)
	return out, ok && len(grab.Items) > 0 && len(out) <= requestBytesMax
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
	s.expect(`,"outcome":"granted","replayed":`)
	if grant.Replayed = s.accept("true"); !grant.Replayed {
		s.expect("false")
	}
	if grant.PayBy.UnmarshalText(s.text(`,"pay_by":"`)) != nil {
		return grant, false
	}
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
	s.rest, s.failed = s.rest[digits:], s.failed || digits == 0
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
