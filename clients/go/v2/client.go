// Package qiang is a client for the qiang flash-sale engine, with automatic batching and failover.
//
// A business refusal such as sold_out is a result. An error is an [*APIError], or wraps
// [ErrUnavailable] or [ErrOutcomeUnknown].
//
// Later versions add fields to the structs, so their literals need field names.
package qiang

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"
)

// DefaultTimeout is the default of Config.Timeout.
const DefaultTimeout = 10 * time.Second

// Config configures a Client. Only Nodes is required.
type Config struct {
	_ extensible

	// Nodes has the URL of each node, such as http://10.0.0.1:7400.
	Nodes []string
	// Token is the bearer token.
	Token string
	// TokenFunc returns the current token for each request, in place of Token. It must not block,
	// and may be called concurrently. After an error, nothing is sent and the call retries.
	TokenFunc func() (string, error)
	// TLS can name a private CA, for example.
	TLS *tls.Config
	// Timeout is the deadline of a call whose context has none. It includes all retries.
	// The default is 10 s.
	Timeout time.Duration
	// HedgeDelay is how long a node may be silent before a health check, and how long that check
	// may take. The default is 300 ms.
	HedgeDelay time.Duration
	// CancelAbandoned cancels a grab that may still be granted after its call has ended. This is safe
	// only if you never repeat a grab, because an aborted repeat would cancel the first grant.
	CancelAbandoned bool
	// OnAttempt receives each attempt with the context of its call, for your metrics or traces. It
	// must not block, and may be called concurrently.
	OnAttempt func(context.Context, Attempt)
	// Traceparent returns the W3C trace context for the context of a call, or "". It must not block,
	// and may be called concurrently.
	Traceparent func(context.Context) string
	// Logger receives failures of background work, and a view's wrong arguments. The default is
	// slog.Default().
	Logger *slog.Logger
}

// Client is a client for one cluster. Share it among all goroutines: only the calls of one client
// are batched together.
type Client struct {
	config    Config
	transport *transport
	batcher   *batcher
	// Without a leader, its reads wait, and must not hold up product pages.
	pageReads, leaderReads *reads
	orders                 orderQueues
	closing                atomic.Bool
	abort                  context.CancelFunc
}

var errClosed = fmt.Errorf("%w: the client is closed", ErrUnavailable)

// NewClient checks the configuration. It does not connect yet.
func NewClient(config Config) (*Client, error) {
	nodes, err := parseNodes(config.Nodes)
	if err != nil {
		return nil, err
	}
	if err := checkToken(config.Token); err != nil {
		return nil, err
	}
	if config.Timeout < 0 || config.HedgeDelay < 0 {
		return nil, errors.New("qiang: Timeout and HedgeDelay must not be negative")
	}
	config.Timeout = cmp.Or(config.Timeout, DefaultTimeout)
	config.HedgeDelay = cmp.Or(config.HedgeDelay, 300*time.Millisecond)
	config.Logger = cmp.Or(config.Logger, slog.Default())
	open, abort := context.WithCancel(context.Background())
	t := &transport{
		nodes:  nodes,
		config: config,
		open:   open,
		http: &http.Client{
			Transport: &http.Transport{
				TLSClientConfig:     config.TLS,
				TLSHandshakeTimeout: 10 * time.Second,
				MaxIdleConnsPerHost: 256,
				IdleConnTimeout:     5 * time.Second, // below the node's idle timeout of 10 s
			},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
	t.health = newHealth(t)
	client := &Client{config: config, transport: t, batcher: newBatcher(t), abort: abort}
	client.pageReads, client.leaderReads = newReads(t, pageReadsMax), newReads(t, leaderReadsMax)
	client.orders.last = map[string]chan struct{}{}
	return client, nil
}

// Close rejects new calls, and waits up to the timeout for calls on orders and for background
// cancels. Then it closes the views. It always returns nil.
func (c *Client) Close() error {
	c.closing.Store(true)
	ctx, cancel := context.WithTimeout(context.Background(), c.config.Timeout)
	defer cancel()
	c.orders.drain(ctx)
	c.abort()
	c.transport.http.CloseIdleConnections()
	return nil
}

// deadline returns the deadline of a call that starts now.
func (c *Client) deadline(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(c.config.Timeout)
}

// execute sends a request that is not batched, with retries.
func (c *Client) execute(ctx context.Context, deadline time.Time, req request) (reply, error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	req.traceparent = c.transport.traceparent(ctx)
	kind := idempotent
	if req.method == http.MethodGet {
		kind = read
	} else if req.once {
		kind = once
	}
	return c.transport.retry(ctx, deadline, req.route(), kind, func() reply {
		switch {
		case kind != read || req.wait > 0:
			return c.transport.exchange(ctx, req)
		case req.anyNode:
			return c.pageReads.send(ctx, req)
		}
		return c.leaderReads.send(ctx, req)
	})
}

// call is a whole call that does not concern an order. It returns the node that responded.
func (c *Client) call(ctx context.Context, req request, response any) (*node, error) {
	if c.closing.Load() {
		return nil, errClosed
	}
	result, err := c.execute(ctx, c.deadline(ctx), req)
	if err != nil {
		return nil, err
	}
	return result.node, decode(req.method, result, response)
}

func decode(method string, result reply, response any) error {
	if result.problem != nil {
		return &APIError{*result.problem}
	}
	err := result.shared.unmarshal(result.body, response)
	if err == nil {
		return nil
	}
	class := ErrOutcomeUnknown
	if method == http.MethodGet {
		class = ErrUnavailable
	}
	return &requestError{fmt.Errorf("%w: the response is malformed: %w", class, err), result.requestID}
}

// untilDone repeats a request that works in steps, and returns the response to each step.
func untilDone[T any](ctx context.Context, c *Client, name string, req request) (steps []T, err error) {
	ctx, cancel := context.WithDeadline(ctx, c.deadline(ctx))
	defer cancel()
	for {
		var body json.RawMessage
		var step T
		progress := struct{ Done bool }{Done: true}
		if _, err = c.call(ctx, req, &body); err == nil {
			result := reply{body: body}
			err = cmp.Or(decode(req.method, result, &step), decode(req.method, result, &progress))
		}
		if err != nil && len(steps) > 0 {
			// The cause is not wrapped, because the call did not end with its class.
			incomplete := fmt.Errorf("%w: the %s may be incomplete: %v", ErrOutcomeUnknown, name, err)
			return nil, &requestError{incomplete, RequestID(err)}
		}
		if err != nil {
			return nil, err
		}
		if steps = append(steps, step); progress.Done {
			return steps, nil
		}
	}
}

type listPage struct {
	Orders     []Order     `json:"orders"`
	Promotions []Promotion `json:"promotions"`
	Next       string      `json:"next"`
	MayRepeat  bool        `json:"may_repeat"`
}

// pages reads a list. An error ends the sequence.
func (c *Client) pages(ctx context.Context, path string, filter url.Values) iter.Seq2[listPage, error] {
	return func(yield func(listPage, error) bool) {
		values := maps.Clone(filter)
		req := request{method: http.MethodGet}
		for mayRepeat := false; ; {
			req.path = path + "?" + values.Encode()
			var page listPage
			var err error
			// A node remembers the lists that it serves, so all pages come from the same node.
			req.node, err = c.call(ctx, req, &page)
			var rejected *APIError
			if errors.As(err, &rejected) && rejected.Code == "orders_moved" && values.Has("after") {
				// The new leader stores the orders in another sequence, so the list starts again.
				values.Del("after")
				mayRepeat = true
				continue
			}
			if err != nil {
				yield(listPage{}, err)
				return
			}
			mayRepeat = mayRepeat || page.MayRepeat
			page.MayRepeat = mayRepeat
			if !yield(page, nil) || page.Next == "" {
				return
			}
			values.Set("after", page.Next)
		}
	}
}
