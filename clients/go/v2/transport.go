package qiang

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	userAgent = "qiang-go/0.12.0"
	// copiesMax is the most copies of one request that are in flight at a time.
	copiesMax = 3
	// After stallDelays hedge delays, the connection counts as lost even though its node is ready.
	stallDelays = 10
	// longPollCheck is the shortest interval between health checks during a long poll.
	longPollCheck = time.Second
	// preallocatedBytesMax limits the trust in Content-Length.
	preallocatedBytesMax = 1 << 20
	// traceparentBytesMin is the length of a W3C trace context of the first version.
	traceparentBytesMin = 55
)

type request struct {
	method string
	path   string
	body   []byte
	// once means that a second or late copy of the request would do harm.
	once bool
	// wait is how long the node may hold the request, for a long poll.
	wait time.Duration
	// node is used unless it fails.
	node *node
	// anyNode means that every node answers it from its own replica. So it goes to a near node, and
	// calls may share it.
	anyNode bool
	// The node sends no body if it still has this etag. Such a request must not be shared.
	etag string
	// traceparent is the W3C trace context of the caller, or empty.
	traceparent string
	// contentType is application/json if it is empty.
	contentType string
	// trace, unless it is nil, follows the request from node to node.
	trace *atomic.Pointer[trace]
}

// route returns the method and the path, without ids.
func (r request) route() string {
	path, _, _ := strings.Cut(r.path, "?")
	segments := strings.Split(path, "/")
	if len(segments) > 3 {
		segments[3] = "{id}"
	}
	return r.method + " " + strings.Join(segments, "/")
}

// transport sends one request, and a copy to another node if the first node is silent and fails
// a health check.
type transport struct {
	nodes  *nodes
	health *health
	http   *http.Client
	config Config
	// open is cancelled when the client is closed.
	open context.Context
}

// exchange returns the first reply, when ctx ends at the latest.
func (t *transport) exchange(ctx context.Context, req request) reply {
	token, err := t.token()
	if err != nil {
		return failure(err.Error(), false)
	}
	return t.exchangeAs(ctx, req, token)
}

func (t *transport) exchangeAs(ctx context.Context, req request, token string) reply {
	if t.open.Err() != nil {
		return failure("the client is closed", false)
	}
	if deadline, ok := ctx.Deadline(); ctx.Err() != nil || (ok && !time.Now().Before(deadline)) {
		return failure("the request was not sent", false)
	}
	t.health.beginRequest()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.open, cancel)()

	header, interval := req.header(token), t.config.HedgeDelay
	if req.wait > 0 {
		interval = max(interval, longPollCheck)
	}
	replies := make(chan reply, copiesMax)
	var copies atomic.Int32
	var sendCopy func()
	// The first copy needs no goroutine. The first reply ends all copies.
	sendCopy = func() {
		number, target := copies.Add(1), t.target(req)
		if req.trace != nil {
			req.trace.Store(&trace{target, header.Get("X-Request-Id")})
		}
		stalledAt := time.Now().Add(req.wait + stallDelays*t.config.HedgeDelay)
		watchdog := time.AfterFunc(interval, func() {
			if t.untilSilent(ctx, target, interval, stalledAt); ctx.Err() == nil {
				t.health.failed(target)
				if !req.once && number < copiesMax {
					sendCopy()
				}
			}
		})
		replies <- t.send(ctx, target, req, header)
		watchdog.Stop()
		cancel()
	}
	sendCopy()
	first := <-replies
	first.uncertain = first.uncertain || copies.Load() > 1
	return first
}

func (t *transport) target(req request) *node {
	if req.anyNode && req.node == nil {
		return t.nodes.pickNear()
	}
	return t.nodes.pick(req.node)
}

// traceparent returns the trace context of a call. An invalid one is dropped, so that a faulty tracer
// cannot fail the call.
func (t *transport) traceparent(ctx context.Context) string {
	if t.config.Traceparent == nil {
		return ""
	}
	value := t.config.Traceparent(ctx)
	if len(value) < traceparentBytesMin || strings.Trim(value, "0123456789abcdef-") != "" {
		return ""
	}
	return value
}

// token returns the current token, which may be empty.
func (t *transport) token() (string, error) {
	if t.config.TokenFunc == nil {
		return t.config.Token, nil
	}
	token, err := t.config.TokenFunc()
	if err = cmp.Or(err, checkToken(token)); err != nil {
		return "", fmt.Errorf("the token callback failed: %w", err)
	}
	return token, nil
}

// header returns the headers that all copies of a request share.
func (r request) header(token string) http.Header {
	header := http.Header{
		"User-Agent":   {userAgent},
		"X-Request-Id": {fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64())},
	}
	if r.method != http.MethodGet {
		header["Content-Type"] = []string{cmp.Or(r.contentType, "application/json")}
	}
	if r.traceparent != "" {
		header.Set("Traceparent", r.traceparent)
	}
	if r.etag != "" {
		header.Set("If-None-Match", r.etag)
	}
	if token != "" {
		header.Set("Authorization", "Bearer "+token)
	}
	return header
}

func checkToken(token string) error {
	if strings.ContainsFunc(token, func(r rune) bool { return r < '!' || r > '~' }) {
		return errors.New("qiang: the token must be printable ASCII without whitespace")
	}
	return nil
}

func (t *transport) fetch(ctx context.Context, method, url string, header http.Header, body []byte) (*http.Response, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	req.Header = header
	response, err := t.http.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	var content bytes.Buffer
	content.Grow(int(min(max(response.ContentLength, 0), preallocatedBytesMax)) + bytes.MinRead)
	_, err = content.ReadFrom(response.Body)
	return response, content.Bytes(), err
}

func (t *transport) send(ctx context.Context, target *node, req request, header http.Header) reply {
	start := time.Now()
	response, content, err := t.fetch(ctx, req.method, target.url+req.path, header, req.body)
	if err != nil {
		if !errors.Is(ctx.Err(), context.Canceled) {
			t.health.failed(target)
		}
		result := failure(err.Error(), !notSent(err))
		result.from(trace{target, header.Get("X-Request-Id")})
		return result
	}
	result := reply{status: response.StatusCode, body: content}
	if response.StatusCode == http.StatusNotModified && req.etag != "" {
		result.body = nil
	} else if response.StatusCode >= 300 {
		var problem problemJSON
		// A body that is not a problem leaves the code empty.
		_ = json.Unmarshal(content, &problem)
		problem.Status = response.StatusCode
		result = rejection(problem)
	} else if req.path != batchPath && !isSuccessBody(content) {
		// The batcher checks the response to a batch while it splits it.
		result = malformed()
	}
	if seconds, err := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 30); err == nil {
		retryAfter := time.Duration(seconds) * time.Second
		result.retryAfter = &retryAfter
	}
	if result.isNodeFailure() {
		t.health.failed(target)
	} else if req.anyNode {
		result.etag, result.serverTime = response.Header.Get("Etag"), response.Header.Get("Qiang-Server-Time")
		t.nodes.served(target, time.Since(start))
	} else {
		t.nodes.responded(target, response.Header.Get("Qiang-Leader"))
	}
	// A gateway may have replaced the id.
	result.from(trace{target, cmp.Or(response.Header.Get("X-Request-Id"), header.Get("X-Request-Id"))})
	return result
}

// untilSilent returns when the node fails a health check, when the request has stalled, or when
// ctx ends.
func (t *transport) untilSilent(ctx context.Context, target *node, interval time.Duration, stalledAt time.Time) {
	for t.health.isReady(target) && time.Now().Before(stalledAt) {
		if !sleep(ctx, interval) {
			return
		}
	}
}

// notSent reports whether err proves that the request was not sent.
func notSent(err error) bool {
	var dial *net.OpError
	var certificate *tls.CertificateVerificationError
	return (errors.As(err, &dial) && dial.Op == "dial") || errors.As(err, &certificate) ||
		errors.Is(err, http.ErrSchemeMismatch)
}

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, delay time.Duration) bool {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
