// Command adapter lets the conformance suite drive the Go client.
// The protocol is in clients/conformance/adapters.py.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"iter"
	"os"
	"sync"
	"time"

	"qiang/v2"
)

type command struct {
	Call       int
	Op, Client string
	TimeoutMs  time.Duration `json:"timeout_ms"`
	Args       json.RawMessage
}

// arguments has the arguments that are not a body of the API.
type arguments struct {
	ID, Token, CA, Pin, State string
	Nodes, Types              []string
	Call, Count               int
	Items                     []qiang.Units
	Channel, Currency         string
	Keys                      map[string]string
	WaitMs                    time.Duration `json:"wait_ms"`
	Refund, Current           bool
	Follow                    *bool
	After                     qiang.FeedPosition
	TimeoutMs                 time.Duration `json:"timeout_ms"`
	HedgeDelayMs              time.Duration `json:"hedge_delay_ms"`
	CancelAbandoned           bool          `json:"cancel_abandoned"`
	TokenFile                 string        `json:"token_file"`
	Hook, Traceparent         string
	SkuIDs                    []string  `json:"sku_ids"`
	OrderID                   string    `json:"order_id"`
	PromotionID               string    `json:"promotion_id"`
	PromotionIDs              []string  `json:"promotion_ids"`
	SkuID                     string    `json:"sku_id"`
	PayBefore                 time.Time `json:"pay_before"`
}

type object = map[string]any

type timedAttempt struct {
	qiang.Attempt
	DurationMs float64 `json:"duration_ms"`
}

var (
	clients, views, running sync.Map
	attemptsLock            sync.Mutex
	attempts                = map[string][]timedAttempt{}
)

func parse[T any](data []byte) (value T) {
	if err := json.Unmarshal(data, &value); err != nil {
		panic(err)
	}
	return value
}

func collect[T any](values iter.Seq2[T, error], count int) ([]T, error) {
	all := []T{}
	for value, err := range values {
		if err != nil {
			return nil, err
		}
		if all = append(all, value); len(all) == count {
			break
		}
	}
	return all, nil
}

func open(name string, args arguments) error {
	config := qiang.Config{
		Nodes:           args.Nodes,
		Token:           args.Token,
		Timeout:         args.TimeoutMs * time.Millisecond,
		HedgeDelay:      args.HedgeDelayMs * time.Millisecond,
		CancelAbandoned: args.CancelAbandoned,
		Traceparent:     func(context.Context) string { return args.Traceparent },
	}
	if args.TokenFile != "" {
		config.TokenFunc = func() (string, error) {
			token, err := os.ReadFile(args.TokenFile)
			return string(token), err
		}
	}
	if args.Hook != "" {
		config.OnAttempt = func(_ context.Context, attempt qiang.Attempt) {
			if args.Hook == "fail" {
				panic("the hook fails on purpose")
			}
			attemptsLock.Lock()
			defer attemptsLock.Unlock()
			attempts[name] = append(attempts[name], timedAttempt{attempt, attempt.Duration.Seconds() * 1000})
		}
	}
	if args.CA != "" {
		pem, err := os.ReadFile(args.CA)
		if err != nil {
			panic(err)
		}
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM(pem)
	}
	client, err := qiang.NewClient(config)
	clients.Store(name, client)
	return err
}

func grab(result qiang.GrabResult, err error) (any, error) {
	if result.Refusal == nil {
		return result, err
	}
	return struct {
		Granted bool `json:"granted"`
		*qiang.Problem
	}{result.Granted, result.Refusal}, err
}

func order(result qiang.OrderResult, err error) (any, error) {
	if result.Refusal == nil {
		return result, err
	}
	return struct {
		OK bool `json:"ok"`
		*qiang.Problem
	}{result.OK, result.Refusal}, err
}

func useView(ctx context.Context, op string, view *qiang.SalesView, args arguments) any {
	switch op {
	case "close_view":
		view.Close()
		return nil
	case "wait_for_view":
		ctx, cancel := context.WithTimeout(ctx, args.WaitMs*time.Millisecond)
		defer cancel()
		return view.WaitUntilFresh(ctx)
	}
	state := object{"loaded": view.Loaded(), "stale": view.Stale(), "time": view.ServerTime()}
	if err := view.Err(); err != nil {
		state["error"] = err.Error()
	}
	state["sales"] = view.Sales(args.ID)
	if best, found := view.BestOffer(args.ID, args.Currency); found {
		state["best"] = best
	}
	return state
}

func execute(ctx context.Context, cmd command) (any, error) {
	args := parse[arguments](cmd.Args)
	switch cmd.Op {
	case "abort":
		cancel, _ := running.Load(args.Call)
		cancel.(context.CancelFunc)()
		return nil, nil
	case "attempts":
		attemptsLock.Lock()
		defer attemptsLock.Unlock()
		return attempts[cmd.Client], nil
	case "open":
		return nil, open(cmd.Client, args)
	}
	stored, _ := clients.Load(cmd.Client)
	c := stored.(*qiang.Client)
	switch cmd.Op {
	case "close":
		return nil, c.Close()
	case "reserve":
		return grab(c.Reserve(ctx, parse[qiang.Grab](cmd.Args)))
	case "settle":
		if args.Keys != nil {
			return c.SettleWithKeys(ctx, args.ID, args.Items, args.Keys)
		}
		return c.Settle(ctx, args.ID, args.Items)
	case "open_view":
		views.Store(cmd.Client, c.SalesView(args.Channel))
		return nil, nil
	case "read_view", "wait_for_view", "close_view":
		view, _ := views.Load(cmd.Client)
		return useView(ctx, cmd.Op, view.(*qiang.SalesView), args), nil
	case "grab":
		return grab(c.Grab(ctx, parse[qiang.Grab](cmd.Args)))
	case "grab_or_wait":
		result, err := c.GrabOrWait(ctx, parse[qiang.Grab](cmd.Args))
		if result.Refusal != nil {
			return grab(result.GrabResult, err)
		}
		return result, err
	case "confirm":
		if args.Items != nil {
			return order(c.ConfirmItems(ctx, args.ID, args.Items))
		}
		return order(c.Confirm(ctx, args.ID))
	case "cancel":
		return order(c.Cancel(ctx, args.ID, parse[qiang.Cancel](cmd.Args)))
	case "abandon":
		return order(c.Abandon(ctx, args.ID, args.PromotionIDs))
	case "erase":
		return c.Erase(ctx, args.ID)
	case "get_order":
		return c.GetOrder(ctx, args.ID)
	case "change_order":
		return order(c.ChangeOrder(ctx, args.ID, parse[qiang.OrderChange](cmd.Args)))
	case "list_orders":
		filter := qiang.OrderFilter{PromotionID: args.PromotionID, Pin: args.Pin, State: args.State, PayBefore: args.PayBefore}
		return collect(c.ListOrders(ctx, filter), 0)
	case "create_promotion":
		promotion := parse[qiang.NewPromotion](cmd.Args)
		if price := promotion.Price; price != nil && price.OriginalCents == 0 {
			promotion.Price = qiang.SinglePrice(price.PromotionCents, price.Currency)
		}
		return c.CreatePromotion(ctx, promotion)
	case "get_promotion":
		return c.GetPromotion(ctx, args.ID)
	case "availability_list":
		return c.AvailabilityList(ctx, qiang.AvailabilityQuery{
			SkuIDs: args.SkuIDs, PromotionIDs: args.PromotionIDs, Channel: args.Channel, Current: args.Current,
		})
	case "change_own_copy":
		list, err := c.AvailabilityList(ctx, qiang.AvailabilityQuery{})
		for _, sale := range list.Promotions {
			sale.Price.PromotionCents++
		}
		return list, err
	case "list_promotions":
		filter := qiang.PromotionFilter{PromotionIDs: args.PromotionIDs, SkuID: args.SkuID, State: args.State}
		return collect(c.ListPromotions(ctx, filter), 0)
	case "merge_promotion":
		patch := parse[qiang.Patch](cmd.Args)
		delete(patch, "id")
		return c.MergePromotion(ctx, args.ID, patch)
	case "stop_promotion":
		return c.StopPromotion(ctx, args.ID)
	case "resume_promotion":
		return c.ResumePromotion(ctx, args.ID)
	case "call_off_promotion":
		return c.CallOffPromotion(ctx, args.ID, args.Refund)
	case "delete_promotion":
		return c.DeletePromotion(ctx, args.ID)
	case "availability":
		if args.Channel != "" {
			return c.AvailabilityOn(ctx, args.ID, args.Channel)
		}
		return c.Availability(ctx, args.ID)
	case "changes":
		stop := args.Follow != nil && !*args.Follow
		feed := c.Changes(qiang.FeedOptions{
			After: args.After, Types: args.Types, PromotionID: args.PromotionID, OrderID: args.OrderID, StopAtEnd: stop,
		})
		changes, err := collect(feed.All(ctx), args.Count)
		return object{"changes": changes, "position": feed.Position()}, err
	}
	panic("no operation " + cmd.Op)
}

func serve(ctx context.Context, cmd command) object {
	start := time.Now()
	if cmd.TimeoutMs > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cmd.TimeoutMs*time.Millisecond)
		defer cancel()
	}
	value, err := execute(ctx, cmd)
	outcome := object{"call": cmd.Call, "ms": time.Since(start).Seconds() * 1000}
	var rejected *qiang.APIError
	switch {
	case err == nil:
		outcome["value"] = value
		return outcome
	case errors.As(err, &rejected):
		outcome["error"], outcome["problem"] = "api", rejected.Problem
	case errors.Is(err, qiang.ErrUnavailable):
		outcome["error"] = "unavailable"
	case errors.Is(err, qiang.ErrOutcomeUnknown):
		outcome["error"] = "unknown"
	default:
		outcome["error"] = "argument"
	}
	outcome["message"], outcome["request_id"] = err.Error(), qiang.RequestID(err)
	return outcome
}

func main() {
	var output sync.Mutex
	for input := json.NewDecoder(os.Stdin); ; {
		var cmd command
		if input.Decode(&cmd) != nil {
			return
		}
		ctx, cancel := context.WithCancel(context.Background())
		running.Store(cmd.Call, cancel)
		go func() {
			defer cancel()
			outcome := serve(ctx, cmd)
			running.Delete(cmd.Call)
			output.Lock()
			defer output.Unlock()
			if err := json.NewEncoder(os.Stdout).Encode(outcome); err != nil {
				panic(err)
			}
		}()
	}
}
