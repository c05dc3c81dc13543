package qiang

import (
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
// if any attempt was. ctx must have a deadline.
func (t *transport) retry(ctx context.Context, kind effect, attempt func(context.Context) reply) (reply, error) {
	uncertain := false
	for attempts := 1; ; attempts++ {
		result := attempt(ctx)
		uncertain = uncertain || (result.uncertain && kind != read)
		result.uncertain = uncertain
		// A rejected token says nothing about an earlier attempt on another node.
		inconclusive := uncertain && result.hasStatus(http.StatusUnauthorized, http.StatusForbidden)
		if !inconclusive && !result.isRetryable() {
			return result, nil
		}

		delay := backoff(result, attempts, len(t.nodes.all))
		forbidden := inconclusive || t.open.Err() != nil || (uncertain && kind == once)
		if deadline, _ := ctx.Deadline(); !forbidden && delay < time.Until(deadline) && sleep(ctx, delay) {
			continue
		}
		class := ErrUnavailable
		if uncertain {
			class = ErrOutcomeUnknown
		}
		if ctx.Err() != nil {
			return reply{}, fmt.Errorf("%w: %s: %w", class, result.problem, ctx.Err())
		}
		return reply{}, fmt.Errorf("%w: %s", class, result.problem)
	}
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
