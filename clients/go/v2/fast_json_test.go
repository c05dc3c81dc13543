package qiang

// The conformance suite tests the library's behaviour. It cannot see whether the functions in
// fast_json.go were used, so these tests compare them with encoding/json.

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
)

const (
	pricedOrder = `"order_id":"o-1","state":"confirmed","pin":"alice","ip":"203.0.113.9","channel":"app","items":[` +
		`{"promotion_id":"A","quantity":2,"price_cents":500,"currency":"EUR","refunded_cents":0},` +
		`{"promotion_id":"B","quantity":1}],` + orderTimes + `,"revision":1799497800000000,"reusable":false`
	plainOrder = `"order_id":"o-2","state":"confirmed","pin":"bob","ip":"::1","channel":"web","items":[` +
		`{"promotion_id":"B","quantity":1}],` + orderTimes
	orderTimes = `"granted_at":"2027-01-09T12:30:00.001Z","pay_by":"2027-01-09T12:50:00.001Z",` +
		`"closed_at":"2027-01-09T12:31:00.002Z","reason":null,"confirmed_at":"2027-01-09T12:31:00.003Z"`
	soldLines = `"sold":[{"promotion_id":"A","quantity":2,"total_cents":1000,"currency":"EUR"},` +
		`{"promotion_id":"B","quantity":1}],"unsold":[]`
)

// checkDecoder requires that fast accepts body. Whenever it accepts a damaged copy, encoding/json
// must read the same value from that copy.
func checkDecoder[T any](t *testing.T, fast func([]byte) (T, bool), body string) {
	t.Helper()
	if _, ok := fast([]byte(body)); !ok {
		t.Fatalf("it does not accept %s", body)
	}

	bodies := []string{body}
	for at := range len(body) {
		bodies = append(bodies, body[:at])
		for _, other := range strings.Split(`|0|9|x|-|.| |"|\|,|}|]|é|,"new":1`, "|") {
			bodies = append(bodies, body[:at]+other+body[at:], body[:at]+other+body[at+1:])
		}
	}

	for _, body := range bodies {
		got, ok := fast([]byte(body))
		if !ok {
			continue
		}
		var want T
		if err := json.Unmarshal([]byte(body), &want); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%s\nwas read as %+v\ninstead of  %+v (%v)", body, got, want, err)
		}
	}
}

func TestResultsAreReadAsByEncodingJSON(t *testing.T) {
	decodeSettlement := func(body []byte) (Settlement, bool) {
		settlement, ok := decodeSettlementFast(body)
		// The library returns nil for a list without lines, and encoding/json does not.
		settlement.Unsold = append([]Units{}, settlement.Unsold...)
		return settlement, ok
	}

	for _, order := range []string{pricedOrder, plainOrder} {
		checkDecoder(t, decodePaidOrderFast, `{"status":200,`+order+`}`)
		checkDecoder(t, decodeSettlement, `{"status":200,`+soldLines+`,"order":{`+order+`}}`)
	}
}

func TestRequestsAreWrittenAsByEncodingJSON(t *testing.T) {
	check := func(isUsual bool, request any, body []byte, ok bool) {
		t.Helper()
		var got, want any
		slow, _ := json.Marshal(request)
		if ok != isUsual || ok && (json.Unmarshal(body, &got) != nil || json.Unmarshal(slow, &want) != nil) ||
			!reflect.DeepEqual(got, want) {
			t.Errorf("%s\nwas written as %s (%v)", slow, body, ok)
		}
	}

	priced := Units{PromotionID: "A", Quantity: 2, TotalCents: Ptr[int64](0), Currency: "EUR", SkuIDs: []string{"s", "t"}}
	for _, id := range []string{"o-1", "<o>", `o"1`, `o\1`, "红", "o\n"} {
		for _, items := range [][]Units{nil, {priced}, {{PromotionID: id, Quantity: 1}, priced}} {
			for _, keys := range []map[string]string{nil, {"card": "c"}} {
				isUsual := slices.Contains([]string{"o-1", "<o>"}, id) && keys == nil

				closing := closingRequest{OrderID: id, Items: items, Keys: keys}
				body, ok := encodeClosingFast("settle", closing)
				check(isUsual, map[string]any{"settle": closing}, body, ok)

				cart := Grab{OrderID: id, Pin: "alice", IP: "::1", Channel: "app", Items: items, Keys: keys, Revision: 7}
				grab := grabRequest{Grab: cart, Replace: true}
				body, ok = encodeGrabFast(grab)
				check(isUsual && items != nil, map[string]any{"grab": grab}, body, ok)
			}
		}
	}
}
