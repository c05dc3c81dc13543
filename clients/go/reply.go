package qiang

import (
	"net/http"
	"time"
)

// reply is the result of one attempt: a response, one result of a batch, or a failure.
type reply struct {
	// problem is nil for a success. Its status is 0 if there was no usable response.
	problem *Problem
	// body is the JSON object of a success.
	body []byte
	// uncertain means that a copy of the request may have taken effect without a response, or may
	// still do so.
	uncertain  bool
	retryAfter *time.Duration
	node       *node
}

func failure(detail string, uncertain bool) reply {
	return reply{problem: &Problem{Detail: detail}, uncertain: uncertain}
}

func malformed() reply { return failure("the response is malformed", true) }

// rejection classifies an error response by its status, so unknown codes need no special handling.
func rejection(problem Problem) reply {
	if problem.Code == "" {
		problem = Problem{Status: problem.Status, Detail: "the response is not from a qiang node"}
	}
	// A node's 503 means that nothing was done. A gateway's 503 does not.
	notDone := problem.Status == http.StatusServiceUnavailable && problem.Code != ""
	return reply{problem: &problem, uncertain: problem.Status >= 500 && !notDone}
}

func (r reply) hasStatus(statuses ...int) bool {
	for _, status := range statuses {
		if r.problem != nil && r.problem.Status == status {
			return true
		}
	}
	return false
}

// isNodeFailure reports whether another node may do better. A node that runs an older version
// responds with not_found.
func (r reply) isNodeFailure() bool {
	return r.problem != nil && (r.problem.Status == 0 || r.problem.Status >= 500 || r.problem.Code == "not_found")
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
