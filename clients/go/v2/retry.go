package qiang

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"
)

const (
	backoffFirst = 20 * time.Millisecond
	backoffMax   = 500 * time.Millisecond
	// overloadedDelay follows a 429 without Retry-After. The results of a batch have no headers.
	overloadedDelay = time.Second
)

type effect int

const (
	read       effect = iota // changes nothing
	idempotent               // can be repeated
	once                     // is retried only if nothing was done
)

// retry repeats attempt until its reply is a success or a final rejection. That reply is uncertain
// if any attempt was.
func (t *transport) retry(ctx context.Context, deadline time.Time, operation string, kind effect, attempt func() reply) (reply, error) {
	uncertain, requestID := false, ""
	var earlier *Problem
	for attempts := 1; ; attempts++ {
		result := t.observed(ctx, operation, attempt)
		requestID = cmp.Or(result.requestID, requestID)
		uncertain = uncertain || (result.uncertain && kind != read)
		result.uncertain = uncertain
		// A rejected token, or a gateway's rejection, says nothing about an earlier attempt.
		inconclusive := uncertain && result.isInconclusive()
		if result.problem == nil && kind != read {
			t.health.reset()
		}
		if !inconclusive && !result.isRetryable() {
			return result, nil
		}

		delay := backoff(result, attempts, len(t.nodes.all))
		forbidden := inconclusive || result.refused || t.open.Err() != nil || (uncertain && kind == once)
		if !forbidden && delay < time.Until(deadline) && t.pause(ctx, delay) {
			earlier = result.problem
			continue
		}
		class := ErrUnavailable
		if uncertain {
			class = ErrOutcomeUnknown
		}
		cause := ctx.Err()
		if cause == nil && !time.Now().Before(deadline) {
			cause = context.DeadlineExceeded
		}
		if cause != nil && earlier != nil && result.hasStatus(0) {
			// An attempt that the deadline has cut off does not show why the call failed.
			return reply{}, &requestError{fmt.Errorf("%w: %s, after %s: %w", class, result.problem, earlier, cause), requestID}
		}
		if cause != nil {
			return reply{}, &requestError{fmt.Errorf("%w: %s: %w", class, result.problem, cause), requestID}
		}
		return reply{}, &requestError{fmt.Errorf("%w: %s", class, result.problem), requestID}
	}
}

// pause returns false if ctx ends or the client is closed first.
func (t *transport) pause(ctx context.Context, delay time.Duration) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.open, cancel)()
	return sleep(ctx, delay)
}

func backoff(last reply, attempts, nodeCount int) time.Duration {
	limit := min(backoffFirst<<min(attempts-1, 16), backoffMax)
	delay := limit/2 + rand.N(limit/2)
	overloaded := last.hasStatus(http.StatusTooManyRequests)
	switch {
	case overloaded && last.retryAfter == nil:
		return delay + overloadedDelay
	// The Retry-After of a 503 concerns one node, so the other nodes are tried first.
	case last.retryAfter != nil && (overloaded || attempts >= nodeCount):
		return delay + *last.retryAfter
	}
	return delay
}
