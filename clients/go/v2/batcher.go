package qiang

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// While fewer than batchesFew batches are in flight, a call is sent at once.
	batchesFew = 4
	// Further batches start at batchInterval, which keeps a long link full and still lets calls share
	// a batch.
	batchInterval    = time.Millisecond
	batchesMax       = 64
	batchRequestsMax = 1024
	batchPath        = "/v1/batch"
	// expiryInterval is the shortest time between two scans for entries that are past their deadline.
	expiryInterval = 5 * time.Millisecond
)

type entry struct {
	json     []byte
	deadline time.Time
	// traceparent is sent if this entry is the first of its batch.
	traceparent string
	// reply has room for the result and for the expiry. The first counts.
	reply chan *reply

	// The batcher's mutex guards these fields.
	batchSizeMax int // the largest batch that this entry may start; halved when a batch is rejected
	inFlight     bool
	uncertain    bool
	expired      bool
	trace        *atomic.Pointer[trace] // that of its batch; nil while it is queued
}

// batcher combines concurrent grabs, settles, confirms and cancels into requests to
// POST /v1/batch.
type batcher struct {
	transport *transport
	mu        sync.Mutex
	queue     []*entry
	senders   int
	// starting means that a sender has not taken its batch yet.
	starting bool
	// nextAt is when the next batch beyond batchesFew may start. While pacing, a timer waits for it.
	nextAt time.Time
	pacing bool
	// sent has the batches in flight, by their first entry.
	sent map[*entry][]*entry
	// One timer serves the deadlines of all entries. expiryAt is zero while it is stopped.
	expiry   *time.Timer
	expiryAt time.Time
}

func newBatcher(t *transport) *batcher {
	b := &batcher{transport: t, sent: map[*entry][]*entry{}}
	b.expiry = time.AfterFunc(time.Hour, b.expire)
	b.expiry.Stop()
	return b
}

// send makes one attempt, and returns at the deadline or when ctx ends at the latest.
func (b *batcher) send(ctx context.Context, deadline time.Time, body []byte) reply {
	if ctx.Err() != nil || time.Until(deadline) <= 0 {
		return failure("the request was not sent", false)
	}
	e := &entry{json: body, deadline: deadline, reply: make(chan *reply, 2), batchSizeMax: batchRequestsMax}
	e.traceparent = b.transport.traceparent(ctx)
	b.mu.Lock()
	b.queue = append(b.queue, e)
	b.expireBy(deadline)
	b.startSender()
	b.mu.Unlock()

	select {
	case result := <-e.reply:
		if result != nil {
			own := *result
			own.uncertain = own.uncertain || e.uncertain
			return own
		}
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	e.expired = true
	result := failure("no node responded", e.inFlight || e.uncertain)
	if e.trace != nil && e.trace.Load() != nil {
		result.from(*e.trace.Load())
	}
	return result
}

// expireBy needs the mutex. Deadlines mostly increase, so it rarely moves the timer.
func (b *batcher) expireBy(deadline time.Time) {
	if b.expiryAt.IsZero() || deadline.Before(b.expiryAt) {
		b.expiryAt = deadline
		b.expiry.Reset(max(time.Until(deadline), expiryInterval))
	}
}

// expire sends nil to the entries that are past their deadline.
func (b *batcher) expire() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expiryAt = time.Time{}
	now := time.Now()
	scan := func(entries []*entry) {
		for _, e := range entries {
			switch {
			case e.expired:
			case now.Before(e.deadline):
				b.expireBy(e.deadline)
			default:
				e.expired = true
				e.reply <- nil
			}
		}
	}
	scan(b.queue)
	for _, batch := range b.sent {
		scan(batch)
	}
}

// startSender needs the mutex.
func (b *batcher) startSender() {
	if b.admitSender() {
		go func() {
			for more := true; more; more = b.senderDone() {
				if batch := b.take(); len(batch) > 0 {
					b.sendBatch(batch)
				}
			}
		}()
	}
}

// admitSender reports whether the caller must send the next batch now. It needs the mutex.
func (b *batcher) admitSender() bool {
	if b.starting || len(b.queue) == 0 || b.senders >= batchesMax {
		return false
	}
	if b.senders < batchesFew || !time.Now().Before(b.nextAt) {
		b.starting = true
		b.senders++
		return true
	}
	if !b.pacing {
		b.pacing = true
		time.AfterFunc(time.Until(b.nextAt), func() {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.pacing = false
			b.startSender()
		})
	}
	return false
}

// senderDone reports whether the sender must send another batch.
func (b *batcher) senderDone() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.senders--; b.senders == 0 && len(b.queue) == 0 {
		b.expiry.Stop()
		b.expiryAt = time.Time{}
	}
	return b.admitSender()
}

// take returns the next batch, which is empty if all queued calls have expired.
func (b *batcher) take() []*entry {
	// Callers that are ready to run queue their calls first, so they share this batch.
	runtime.Gosched()
	b.mu.Lock()
	defer b.mu.Unlock()
	batch := make([]*entry, 0, min(len(b.queue), batchRequestsMax))
	size, taken, shared := 0, 0, new(atomic.Pointer[trace])
	for _, e := range b.queue {
		if !e.expired {
			size += len(e.json)
			if len(batch) > 0 && (len(batch) >= batch[0].batchSizeMax || size > requestBytesMax) {
				break
			}
			e.inFlight, e.trace = true, shared
			batch = append(batch, e)
		}
		taken++
	}
	b.queue = slices.Delete(b.queue, 0, taken)
	if len(batch) > 0 {
		b.sent[batch[0]] = batch
	}
	b.starting, b.nextAt = false, time.Now().Add(batchInterval)
	b.startSender()
	return batch
}

func (b *batcher) sendBatch(batch []*entry) {
	var deadline time.Time
	size := len(`{"requests":[]}`)
	for _, e := range batch {
		size += len(e.json) + len(",")
		if e.deadline.After(deadline) {
			deadline = e.deadline
		}
	}

	body := append(make([]byte, 0, size), `{"requests":[`...)
	for _, e := range batch {
		body = append(append(body, e.json...), ',')
	}
	body = append(body[:len(body)-1], "]}"...)

	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	whole := b.transport.exchange(ctx, request{
		method: http.MethodPost, path: batchPath, body: body, trace: batch[0].trace, traceparent: batch[0].traceparent,
	})

	b.mu.Lock()
	delete(b.sent, batch[0])
	if len(batch) > 1 && whole.hasStatus(http.StatusBadRequest, http.StatusRequestEntityTooLarge) {
		defer b.mu.Unlock()
		for _, e := range batch {
			e.batchSizeMax, e.inFlight = (len(batch)+1)/2, false
			e.uncertain = e.uncertain || whole.uncertain
		}
		b.queue = append(batch, b.queue...)
		return
	}
	b.mu.Unlock()
	if whole.problem == nil {
		b.deliverResults(batch, whole)
		return
	}
	for _, e := range batch {
		e.reply <- &whole
	}
}

func (b *batcher) deliverResults(batch []*entry, whole reply) {
	results, ok := splitResultsFast(whole.body, len(batch))
	if !ok {
		var response struct{ Results []json.RawMessage }
		// A malformed body has no results.
		_ = json.Unmarshal(whole.body, &response)
		results = response.Results
	}
	if len(results) != len(batch) {
		results = make([]json.RawMessage, len(batch))
	}
	replies := make([]reply, len(batch))
	for i, e := range batch {
		result := &replies[i]
		*result = resultReply(results[i])
		if result.isNodeFailure() && !result.needsUpgrade {
			b.transport.health.failed(whole.node)
		}
		result.uncertain = result.uncertain || whole.uncertain
		result.retryAfter = whole.retryAfter
		result.from(whole.trace)
		e.reply <- result
	}
}

func resultReply(body []byte) reply {
	if bytes.HasPrefix(body, []byte(`{"status":200,`)) {
		return reply{status: http.StatusOK, body: body}
	}
	var problem problemJSON
	// A type error skips only its field, and any other error leaves the status 0.
	_ = json.Unmarshal(body, &problem)
	switch {
	case problem.Status == http.StatusServiceUnavailable:
		var fields map[string]json.RawMessage
		result := rejection(problem)
		result.needsUpgrade = json.Unmarshal(body, &fields) == nil && fields["required_protocol"] != nil
		return result
	case problem.Status >= 300:
		return rejection(problem)
	case problem.Status >= 200:
		return reply{status: problem.Status, body: body}
	}
	return malformed()
}
