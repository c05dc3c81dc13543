package qiang

import (
	"cmp"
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

// Unwrap adds no layer, so that errors.Unwrap returns ErrUnavailable or ErrOutcomeUnknown itself.
func (e *requestError) Unwrap() error { return cmp.Or(errors.Unwrap(e.error), e.error) }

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

// String returns the status, the code and the detail.
func (p *Problem) String() string {
	if p.Status == 0 {
		return p.Detail
	}
	return fmt.Sprintf("%d %s: %s", p.Status, p.Code, p.Detail)
}

// invalidRequest is the error for a request that the client rejects without sending it.
func invalidRequest(detail string) error {
	return &APIError{Problem{Status: http.StatusBadRequest, Code: "invalid_request", Detail: detail}}
}
