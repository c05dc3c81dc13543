// Command released is written against the released API, and fails if such a program would.
// It is in testdata, because go vet rejects its literals.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"log"
	"maps"
	"net"
	"net/http"
	"reflect"
	"time"

	"qiang"
)

// idleAfter is the time without a request after which a client probes its nodes.
const idleAfter = 2 * time.Second

type object = map[string]any

// exchange is a request that the mock node expects, and its response. A nil body is not checked.
type exchange struct {
	target   string
	body     any
	status   int
	response any
}

var (
	ctx      = context.Background()
	expected = make(chan exchange, 8)
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func equal[T any](actual, wanted T) {
	if !reflect.DeepEqual(actual, wanted) {
		log.Panicf("got %+v, but wanted %+v", actual, wanted)
	}
}

// with returns the JSON object of a value, with additional fields.
func with(value any, more object) (fields object) {
	must(0, json.Unmarshal(must(json.Marshal(value)), &fields))
	maps.Copy(fields, more)
	return fields
}

func only[T any](values iter.Seq2[T, error]) T {
	var all []T
	for value, err := range values {
		all = append(all, must(value, err))
	}
	equal(len(all), 1)
	return all[0]
}

func serve(writer http.ResponseWriter, request *http.Request) {
	// The server would recover from a panic, and the client would retry.
	defer func() {
		if recover() != nil {
			log.Fatal("unexpected request: ", request.Method, " ", request.URL)
		}
	}()
	equal(len(expected) > 0, true)
	next := <-expected
	equal(request.Method+" "+request.URL.String(), next.target)
	equal(request.Header.Get("Authorization"), "Bearer token")
	if next.body != nil {
		equal(with(json.RawMessage(must(io.ReadAll(request.Body))), nil), with(next.body, nil))
	}
	writer.WriteHeader(next.status)
	must(0, json.NewEncoder(writer).Encode(next.response))
}

// connect starts a mock node, and returns its client. The node also answers the probes that a client
// sends after any pause.
func connect(routes *http.ServeMux) *qiang.Client {
	routes.HandleFunc("GET /readyz", func(http.ResponseWriter, *http.Request) {})
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go http.Serve(listener, routes)
	config.Nodes = []string{"http://" + listener.Addr().String()}
	return must(qiang.NewClient(config))
}

func expect(target string, body, response any) { expected <- exchange{target, body, 200, response} }

func expectBatch(kind string, body any, result object) {
	result = with(object{"status": 200}, result)
	expect("POST /v1/batch", object{"requests": []object{{kind: body}}}, object{"results": []object{result}})
}

func problemJSON(code string) object {
	return with(problem, object{"type": "urn:problem-type:qiang:" + code, "code": code})
}

func orders(c *qiang.Client) {
	expectBatch("grab", grab, with(grant, object{"outcome": "granted"}))
	equal(must(c.Grab(ctx, grab)), grant)
	expectBatch("grab", grab, problemJSON(problem.Code))
	equal(must(c.Grab(ctx, grab)), qiang.GrabResult{OrderID: "o", Refusal: &problem})
	expectBatch("grab", with(grab, object{"wait": true}), object{"outcome": "waiting", "position": seven})
	equal(must(c.GrabOrWait(ctx, grab)), waiting)
	expectBatch("confirm", object{"order_id": "o"}, with(order, nil))
	equal(must(c.Confirm(ctx, "o")), updated)
	expectBatch("cancel", with(cancel, object{"order_id": "o"}), with(order, nil))
	equal(must(c.Cancel(ctx, "o", cancel)), updated)
	expect("PATCH /v1/orders/o", orderChange, order)
	equal(must(c.ChangeOrder(ctx, "o", orderChange)), updated)
	expect("GET /v1/orders/o", nil, order)
	equal(must(c.GetOrder(ctx, "o")), order)
	expect("GET /v1/orders?pay_before=2027-11-11T12%3A00%3A00Z&pin=alice&promotion_id=P&state=held", nil,
		object{"orders": []any{order}})
	equal(only(c.ListOrders(ctx, orderFilter)), order)
}

func promotions(c *qiang.Client) {
	expect("POST /v1/promotions", newPromotion, promotion)
	equal(must(c.CreatePromotion(ctx, newPromotion)), promotion)
	for target, call := range map[string]func(context.Context, string) (qiang.Promotion, error){
		"GET /v1/promotions/P":         c.GetPromotion,
		"DELETE /v1/promotions/P":      c.DeletePromotion,
		"POST /v1/promotions/P/stop":   c.StopPromotion,
		"POST /v1/promotions/P/resume": c.ResumePromotion,
	} {
		expect(target, nil, promotion)
		equal(must(call(ctx, "P")), promotion)
		expected <- exchange{target, nil, problem.Status, problemJSON(problem.Code)}
		_, err := call(ctx, "P")
		equal[error](err, &rejected)
	}
	expect("POST /v1/promotions/P/call-off", object{"refund": true}, promotion)
	equal(must(c.CallOffPromotion(ctx, "P", true)), promotion)
	expect("GET /v1/promotions?promotion_id=a&sku_id=sku&state=active", nil, object{"promotions": []any{promotion}})
	equal(only(c.ListPromotions(ctx, promotionFilter)), promotion)
	expect("GET /v1/availability?promotion_id=P", nil, availability)
	equal(must(c.Availability(ctx, "P")), availability)
}

func feed(c *qiang.Client) {
	expect("GET /v1/changes?after=1&history=h&promotion_id=P&type=a&wait_ms=0", nil,
		object{"changes": []any{change}, "next": "3", "end": "3", "history": "h"})
	change.Raw = must(json.Marshal(change))
	changes := c.Changes(feedOptions)
	equal(only(changes.All(ctx)), change)
	equal(changes.Position(), qiang.FeedPosition{"3", "h"})
}

func storedAsJSON[T any](value T) {
	var read T
	must(0, json.Unmarshal(must(json.Marshal(value)), &read))
	equal(read, value)
}

func main() {
	node := http.NewServeMux()
	node.HandleFunc("/", serve)
	c := connect(node)
	// A busy machine causes such a pause now and then. This way, every run has one.
	time.Sleep(idleAfter)
	orders(c)
	promotions(c)
	feed(c)
	equal(len(expected), 0)
	storedAsJSON(promotion)
	storedAsJSON(change)
	equal(rejected.Error(), "qiang: 409 sold_out: detail")

	must(0, c.V2().Close())
	_, err := c.Grab(ctx, grab)
	equal(errors.Is(err, qiang.ErrUnavailable), true)
}
