package qiang

import (
	"context"
	"time"
)

// Attempt is one attempt of a call.
type Attempt struct {
	_ extensible

	// Operation is "grab", "settle", "confirm", "cancel", or a route such as
	// "GET /v1/orders/{id}".
	Operation string `json:"operation"`
	// Node is the URL of the node that responded, or else of the last one that was tried. Node and
	// RequestID are empty if none was tried.
	Node      string        `json:"node"`
	RequestID string        `json:"request_id"`
	Duration  time.Duration `json:"duration"`
	// Outcome is "success", "rejected", "not_executed" or "unknown".
	Outcome string `json:"outcome"`
	// Status is 0 without a usable response. Code is that of a node's error.
	Status int    `json:"status"`
	Code   string `json:"code"`
}

// observed makes one attempt, and reports it to Config.OnAttempt.
func (t *transport) observed(ctx context.Context, operation string, attempt func() reply) (result reply) {
	if t.config.OnAttempt == nil {
		return attempt()
	}
	start := time.Now()
	result = attempt()
	report := Attempt{
		Operation: operation, RequestID: result.requestID, Duration: time.Since(start),
		Outcome: result.outcome(), Status: result.status,
	}
	if result.node != nil {
		report.Node = result.node.url
	}
	if result.problem != nil {
		report.Status, report.Code = result.problem.Status, result.problem.Code
	}
	// A panic would lose the result of the call, and block the later calls on its order.
	defer func() {
		if cause := recover(); cause != nil {
			t.config.Logger.Error("qiang: OnAttempt panicked", "panic", cause)
		}
	}()
	t.config.OnAttempt(ctx, report)
	return result
}

func (r reply) outcome() string {
	switch {
	case r.problem == nil:
		return "success"
	case r.uncertain && (r.isRetryable() || r.isInconclusive()):
		return "unknown"
	case r.isRetryable():
		return "not_executed"
	}
	return "rejected"
}
