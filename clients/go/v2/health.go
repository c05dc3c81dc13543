package qiang

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// An outage is known when no node has been ready for outageAfter. A grab with a longer timeout
	// keeps waiting.
	outageAfter = 10 * time.Second
	// A grab counts as new for newGrabFor, because its own failure may be what starts the probes.
	newGrabFor    = time.Second
	probeInterval = 250 * time.Millisecond
	// probeTimeout is enough for a handshake with a distant node.
	probeTimeout = time.Second
	// The probes stop after probeIdle without a failure or a refused grab, because the client may
	// never be closed.
	probeIdle = time.Minute
)

type readiness int

const (
	readinessUnknown readiness = iota // the node is unreachable, or a gateway has responded
	readinessReady
	readinessRecovering
	readinessOutage
)

// report is the result of a probe.
type report struct {
	readiness readiness
	cause     string // why the node sent no response, or empty
}

// check is a health check that all slow requests to one node share.
type check struct {
	until  time.Time
	result func() readiness
}

// health checks silent nodes. On suspicion, it probes all nodes until one is ready, and so
// detects an outage.
type health struct {
	transport *transport
	idleWatch *idleWatch
	// The flags change under the mutex. Calls read them without it.
	isProbing, isOutage atomic.Bool

	mu      sync.Mutex
	checks  map[*node]check
	probed  map[*node]bool
	reports map[*node]report
	// failingSince is the first failed call since the probes began, or zero. Failed probes alone
	// prove no outage, because a gateway may block them, or a platform may pause an idle process.
	failingSince, neededAt time.Time
	// firstProbes is closed and set to nil once they have shown whether there is an outage.
	firstProbes chan struct{}
}

func newHealth(t *transport) *health {
	h := &health{transport: t, checks: map[*node]check{}, probed: map[*node]bool{}, reports: map[*node]report{}}
	h.idleWatch = newIdleWatch(t.open, h.checkCurrentNode)
	return h
}

// isReady sends at most one check to a node for each hedge delay.
func (h *health) isReady(target *node) bool {
	delay := h.transport.config.HedgeDelay
	h.mu.Lock()
	shared := h.checks[target]
	if !time.Now().Before(shared.until) {
		shared = check{time.Now().Add(delay), sync.OnceValue(func() readiness { return h.ask(target, delay).readiness })}
		h.checks[target] = shared
	}
	h.mu.Unlock()
	return shared.result() == readinessReady
}

func (h *health) failed(failed *node) {
	h.transport.nodes.failed(failed)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.startProbesLocked()
	h.neededAt = time.Now()
	if h.failingSince.IsZero() {
		h.failingSince = h.neededAt
	}
}

func (h *health) readmit(failed *node) {
	if h.ask(failed, h.probeTimeout()).readiness == readinessReady {
		h.transport.nodes.recovered(failed)
	}
}

func (h *health) checkCurrentNode() {
	if !h.isReady(h.transport.nodes.pick(nil)) {
		h.startProbes()
	}
}

func (h *health) startProbes() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.startProbesLocked()
}

func (h *health) startProbesLocked() {
	if h.isProbing.Swap(true) {
		return
	}
	h.failingSince, h.neededAt = time.Time{}, time.Now()
	clear(h.reports)
	// If probes still run, a node was ready a moment ago.
	if len(h.probed) == 0 {
		h.firstProbes = make(chan struct{})
	}
	for _, target := range h.transport.nodes.all {
		if !h.probed[target] {
			h.probed[target] = true
			go h.probe(target)
		}
	}
}

// reset ends the outage, or the suspicion of one.
func (h *health) reset() {
	if h.isProbing.Load() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.isProbing.Store(false)
		h.isOutage.Store(false)
		h.endFirstProbes()
	}
}

func (h *health) beginRequest() {
	for _, failed := range h.transport.nodes.takeDue(h.probeTimeout()) {
		go h.readmit(failed)
	}
	if h.idleWatch.isStale() {
		h.startProbes()
	}
	h.idleWatch.recordRequest()
}

// beginGrab returns the time until which a known outage refuses a grab that starts now.
func (h *health) beginGrab(deadline time.Time) time.Time {
	now := time.Now()
	if deadline.Sub(now) > outageAfter {
		return time.Time{}
	}
	if h.idleWatch.isStale() {
		h.startProbes()
	}
	return now.Add(newGrabFor)
}

// refuses reports whether a grab is new in a known outage.
func (h *health) refuses(refusableUntil time.Time) bool {
	if !h.isOutage.Load() || !time.Now().Before(refusableUntil) {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.neededAt = time.Now()
	return true
}

// refusal is the reply to a refused grab. If no node responds, the fault may be in the client's
// settings.
func (h *health) refusal() reply {
	h.mu.Lock()
	defer h.mu.Unlock()
	var causes []string
	for _, one := range h.transport.nodes.all {
		causes = append(causes, h.reports[one].cause)
	}
	detail := "no node is reachable: " + strings.Join(causes, "; ")
	if slices.Contains(causes, "") {
		detail = "the cluster has an outage: no node is ready"
	}
	return reply{problem: &Problem{Detail: detail}, refused: true}
}

// refusesAfterProbes is like refuses, but a new grab waits for the first probes. Sent to a silent
// node, it could no longer be refused.
func (h *health) refusesAfterProbes(ctx context.Context, deadline, refusableUntil time.Time) bool {
	if !h.isProbing.Load() || !time.Now().Before(refusableUntil) {
		return false
	}
	h.mu.Lock()
	probes := h.firstProbes
	// Unless a call has failed, the probes may take at most half of the grab's time.
	mayWait := !h.failingSince.IsZero() || time.Until(deadline)/2 >= h.probeTimeout()
	h.mu.Unlock()
	if probes == nil || !mayWait {
		return h.refuses(refusableUntil)
	}
	select {
	case <-probes:
	case <-time.After(time.Until(deadline)):
	case <-ctx.Done():
	case <-h.transport.open.Done():
	}
	return h.isOutage.Load()
}

// endFirstProbes needs the mutex.
func (h *health) endFirstProbes() {
	if h.firstProbes != nil {
		close(h.firstProbes)
		h.firstProbes = nil
	}
}

func (h *health) probeTimeout() time.Duration {
	return max(h.transport.config.HedgeDelay, probeTimeout)
}

func (h *health) probe(target *node) {
	for isNeeded := true; isNeeded; isNeeded = h.keepsProbing(target) {
		nextAt := time.Now().Add(probeInterval)
		h.record(target, h.ask(target, h.probeTimeout()))
		sleep(h.transport.open, time.Until(nextAt))
	}
}

func (h *health) keepsProbing(target *node) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.isProbing.Load() || h.transport.open.Err() != nil {
		delete(h.probed, target)
	}
	return h.probed[target]
}

func (h *health) record(target *node, last report) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if last.readiness == readinessReady && h.isOutage.Load() {
		h.transport.nodes.responded(target, "")
	}
	if last.readiness == readinessReady || time.Since(h.neededAt) > probeIdle {
		h.isProbing.Store(false)
	}
	h.reports[target] = last
	var reports []readiness
	for _, one := range h.reports {
		reports = append(reports, one.readiness)
	}
	hasFailedLong := !h.failingSince.IsZero() && time.Since(h.failingSince) >= outageAfter
	isLong := slices.Contains(reports, readinessOutage) || hasFailedLong
	isEverywhere := len(reports) == len(h.transport.nodes.all) && !slices.Contains(reports, readinessRecovering)
	h.isOutage.Store(h.isProbing.Load() && isLong && isEverywhere)
	if !h.isProbing.Load() || isEverywhere || last.readiness == readinessRecovering {
		h.endFirstProbes()
	}
}

func (h *health) ask(target *node, timeout time.Duration) report {
	token, err := h.transport.token()
	if err != nil {
		return report{cause: err.Error()}
	}
	ctx, cancel := context.WithTimeout(h.transport.open, timeout)
	defer cancel()
	response, content, err := h.transport.fetch(ctx, http.MethodGet, target.url+"/readyz", request{}.header(token), nil)
	var problem struct{ Outage *bool }
	switch {
	case err != nil:
		return report{cause: err.Error()}
	case response.StatusCode < 500:
		return report{readiness: readinessReady}
	case json.Unmarshal(content, &problem) != nil || problem.Outage == nil:
		return report{readiness: readinessUnknown}
	case *problem.Outage:
		return report{readiness: readinessOutage}
	}
	return report{readiness: readinessRecovering}
}
