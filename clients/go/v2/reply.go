package qiang

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"
)

// problemType starts the "type" of every error that a node writes.
const problemType = "urn:problem-type:qiang:"

// Every successful response of a node has one of successFields.
var successFields = []string{"order_id", "promotion_id", "orders", "promotions", "changes", "erased_orders"}

// trace says where an HTTP request went. It is zero if no node was tried.
type trace struct {
	node      *node
	requestID string
}

// problemJSON is the body of an error response.
type problemJSON struct {
	Problem
	Type string `json:"type"`
}

// reply is the result of one attempt: a response, one result of a batch, or a failure.
type reply struct {
	// problem is nil for a success. Its status is 0 if there was no usable response.
	problem *Problem
	// status and body are those of a success.
	status int
	body   []byte
	// shared is set if several calls have received this body.
	shared *sharedBody
	// refused means that the client has refused a grab in an outage.
	refused bool
	// needsUpgrade means that the node is healthy, but the request needs a newer version on all nodes.
	needsUpgrade bool
	// uncertain means that a copy of the request may have taken effect without a response, or may
	// still do so.
	uncertain  bool
	retryAfter *time.Duration
	// etag and serverTime are the headers of a read from any node.
	etag, serverTime string
	trace
}

func failure(detail string, uncertain bool) reply {
	return reply{problem: &Problem{Detail: detail}, uncertain: uncertain}
}

func malformed() reply { return failure("the response is malformed", true) }

// rejection classifies an error response by its status, so unknown codes need no special handling.
func rejection(body problemJSON) reply {
	if !strings.HasPrefix(body.Type, problemType) || body.Code == "" {
		// A gateway may have forwarded the request, whatever it responds.
		foreign := Problem{Status: body.Status, Detail: "the response is not from a qiang node"}
		return reply{problem: &foreign, uncertain: true}
	}
	return reply{problem: &body.Problem, uncertain: body.Status >= 500 && body.Status != http.StatusServiceUnavailable}
}

// isSuccessBody reports whether a node may have written this body for a route other than the batch.
func isSuccessBody(body []byte) bool {
	// A node mostly writes one of the fields first, which saves building the map.
	if s := (scanner{rest: body}); slices.Contains(successFields, string(s.text(`{"`))) && !s.failed {
		return json.Valid(body)
	}
	var fields map[string]json.RawMessage
	return json.Unmarshal(body, &fields) == nil &&
		slices.ContainsFunc(successFields, func(name string) bool { return fields[name] != nil })
}

// from records where the reply came from.
func (r *reply) from(origin trace) {
	r.trace = origin
	if r.problem != nil {
		r.problem.RequestID = origin.requestID
	}
}

func (r reply) hasStatus(statuses ...int) bool {
	for _, status := range statuses {
		if r.problem != nil && r.problem.Status == status {
			return true
		}
	}
	return false
}

// isNodeFailure reports whether another node may do better. An older node or a gateway may lack
// the route.
func (r reply) isNodeFailure() bool {
	return r.problem != nil && (r.problem.Status == 0 || r.problem.Status >= 500 || r.problem.Code == "not_found" ||
		(r.problem.Status == http.StatusNotFound && r.problem.Code == ""))
}

func (r reply) isRetryable() bool {
	return r.isNodeFailure() || r.hasStatus(http.StatusRequestTimeout) ||
		(r.hasStatus(http.StatusTooManyRequests) && r.problem.Code != CodeRateLimited)
}

// isInconclusive reports whether this is a final rejection that was made without looking at the
// request's effect.
func (r reply) isInconclusive() bool {
	return r.hasStatus(http.StatusUnauthorized, http.StatusForbidden) ||
		(r.problem != nil && r.problem.Code == "" && !r.isRetryable())
}

func (r reply) isRefusal() bool {
	return r.hasStatus(http.StatusNotFound, http.StatusConflict, http.StatusGone, http.StatusUnprocessableEntity,
		http.StatusTooManyRequests) && r.problem.Code != ""
}
