package qiang

import (
	"errors"
	"fmt"
	"net/http"
)

// ErrUnavailable means that no node executed the request in time. Nothing was changed.
var ErrUnavailable = errors.New("qiang: the request was not executed")

// ErrOutcomeUnknown means that the request may or may not have taken effect.
var ErrOutcomeUnknown = errors.New("qiang: the request may or may not have taken effect")

// APIError means that the request was rejected, and that a retry would be rejected too.
// Nothing was changed.
type APIError struct{ Problem }

func (e *APIError) Error() string { return withRequestID("qiang: "+e.String(), e.RequestID) }

// requestError adds a request id to ErrUnavailable or ErrOutcomeUnknown.
type requestError struct {
	error
	requestID string
}

func (e *requestError) Error() string { return withRequestID(e.error.Error(), e.requestID) }
func (e *requestError) Unwrap() error { return e.error }

func withRequestID(message, requestID string) string {
	if requestID == "" {
		return message
	}
	return message + " (request " + requestID + ")"
}

// RequestID returns the X-Request-Id of the last attempt of a failed call, which names the request
// in the logs of the node. It is empty if the call made no attempt.
func RequestID(err error) string {
	var failed *requestError
	var rejected *APIError
	switch {
	case errors.As(err, &failed):
		return failed.requestID
	case errors.As(err, &rejected):
		return rejected.RequestID
	}
	return ""
}

// Problem is an error response.
type Problem struct {
	Status int `json:"status"`
	// Code is empty if the response came from something else than a node, such as a gateway.
	Code   string `json:"code"`
	Detail string `json:"detail"`
	// Field is the path of the invalid field.
	Field string `json:"field"`
	// PromotionID is the promotion that rejected the request.
	PromotionID string `json:"promotion_id"`
	Remaining   int64  `json:"remaining"`
	// Order is the existing order with this id.
	Order *Order `json:"order"`
	// Orders count towards the limit that was exceeded.
	Orders  []string `json:"orders"`
	Version int64    `json:"version"`
	// Oldest is a cursor just before the oldest available change.
	Oldest string `json:"oldest"`
	// History is the current id of the change feed.
	History string `json:"history"`
	// Key is the name of the key that is missing or has reached its limit.
	Key string `json:"key"`
	// RetryAfterMs is the wait after CodeRateLimited. It is zero if the node did not send it.
	RetryAfterMs int64 `json:"retry_after_ms"`
	// RequestID names the request in the logs of the node.
	RequestID string `json:"request_id"`
}

// String returns the status, the code and the detail.
func (p *Problem) String() string {
	if p.Status == 0 {
		return p.Detail
	}
	return fmt.Sprintf("%d %s: %s", p.Status, p.Code, p.Detail)
}

// The codes of business refusals. A newer server may add others.
const (
	CodePromotionNotFound = "promotion_not_found"
	CodeNotStarted        = "not_started"
	CodeEnded             = "ended"
	CodeStopped           = "stopped"
	CodeDeleted           = "deleted"
	CodeChannelClosed     = "channel_closed"
	CodeRateLimited       = "rate_limited"
	CodeOrderLimit        = "order_limit"
	CodePinLimit          = "pin_limit"
	CodeUnpaidLimit       = "unpaid_limit"
	CodeIPLimit           = "ip_limit"
	CodeKeyLimit          = "key_limit"
	CodeSoldOut           = "sold_out"
	CodeWaitingListFull   = "waiting_list_full"
	CodeDrawPending       = "draw_pending"
	CodeOrderWaiting      = "order_waiting"
	CodeOrderNotFound     = "order_not_found"
	CodeOrderReturned     = "order_returned"
	CodeOrderConfirmed    = "order_confirmed"
	CodeOrderMismatch     = "order_mismatch"
)

// invalidRequest is the error for a request that the client rejects without sending it.
func invalidRequest(detail string) error {
	return &APIError{Problem{Status: http.StatusBadRequest, Code: "invalid_request", Detail: detail}}
}
