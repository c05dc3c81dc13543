package qiang

import v2 "qiang/v2"

// ErrUnavailable means that no node executed the request in time. Nothing was changed.
var ErrUnavailable = v2.ErrUnavailable

// ErrOutcomeUnknown means that the request may or may not have taken effect.
var ErrOutcomeUnknown = v2.ErrOutcomeUnknown

// APIError means that the request was rejected, and that a retry would be rejected too.
// Nothing was changed.
type APIError struct{ Problem }

func (e *APIError) Error() string { return "qiang: " + e.String() }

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
}

// String returns the status, the code and the detail.
func (p *Problem) String() string { return convert[*v2.Problem](p).String() }

// The codes of business refusals. A newer server may add others.
const (
	CodePromotionNotFound = v2.CodePromotionNotFound
	CodeNotStarted        = v2.CodeNotStarted
	CodeEnded             = v2.CodeEnded
	CodeStopped           = v2.CodeStopped
	CodeDeleted           = v2.CodeDeleted
	CodeChannelClosed     = v2.CodeChannelClosed
	CodeRateLimited       = v2.CodeRateLimited
	CodeOrderLimit        = v2.CodeOrderLimit
	CodePinLimit          = v2.CodePinLimit
	CodeUnpaidLimit       = v2.CodeUnpaidLimit
	CodeIPLimit           = v2.CodeIPLimit
	CodeKeyLimit          = v2.CodeKeyLimit
	CodeSoldOut           = v2.CodeSoldOut
	CodeWaitingListFull   = v2.CodeWaitingListFull
	CodeDrawPending       = v2.CodeDrawPending
	CodeOrderWaiting      = v2.CodeOrderWaiting
	CodeOrderNotFound     = v2.CodeOrderNotFound
	CodeOrderReturned     = v2.CodeOrderReturned
	CodeOrderConfirmed    = v2.CodeOrderConfirmed
	CodeOrderMismatch     = v2.CodeOrderMismatch
)
