package qiang

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// Calls queue up and share a batch only while batchesMax batches are in flight.
	batchesMax       = 4
	batchRequestsMax = 1024
)

type entry struct {
	json     []byte
	deadline time.Time
	reply    chan reply

	// The batcher's mutex guards these fields.
	batchSizeMax int // the largest batch that this entry may start; halved when a batch is rejected
	inFlight     bool
	uncertain    bool
	expired      bool
}

// batcher combines concurrent grabs, confirms and cancels into requests to POST /v1/batch.
type batcher struct {
	transport *transport
	mu        sync.Mutex
	queue     []*entry
	senders   int
}

// send makes one attempt, and returns when ctx ends at the latest. ctx must have a deadline.
func (b *batcher) send(ctx context.Context, body []byte) reply {
	if ctx.Err() != nil {
		return failure("the request was not sent", false)
	}
	e := &entry{json: body, reply: make(chan reply, 1), batchSizeMax: batchRequestsMax}
	e.deadline, _ = ctx.Deadline()
	b.mu.Lock()
	b.queue = append(b.queue, e)
	b.startSender()
	b.mu.Unlock()

	select {
	case result := <-e.reply:
		result.uncertain = result.uncertain || e.uncertain
		return result
	case <-ctx.Done():
		b.mu.Lock()
		defer b.mu.Unlock()
		e.expired = true
		return failure("no node responded", e.inFlight || e.uncertain)
	}
}

// startSender needs the mutex.
func (b *batcher) startSender() {
	if b.senders < batchesMax {
		b.senders++
		go func() {
			for batch := b.take(); len(batch) > 0; batch = b.take() {
				b.sendBatch(batch)
			}
		}()
	}
}

// take returns the next batch. If it is empty, the sender must stop.
func (b *batcher) take() (batch []*entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	size, taken := 0, 0
	for _, e := range b.queue {
		if !e.expired {
			size += len(e.json)
			if len(batch) > 0 && (len(batch) >= batch[0].batchSizeMax || size > requestBytesMax) {
				b.startSender()
				break
			}
			e.inFlight = true
			batch = append(batch, e)
		}
		taken++
	}
	b.queue = slices.Delete(b.queue, 0, taken)
	if len(batch) == 0 {
		b.senders--
	}
	return batch
}

func (b *batcher) sendBatch(batch []*entry) {
	var deadline time.Time
	body := append(make([]byte, 0, len(batch)*(len(batch[0].json)+16)), `{"requests":[`...)
	for _, e := range batch {
		body = append(append(body, e.json...), ',')
		if e.deadline.After(deadline) {
			deadline = e.deadline
		}
	}
	body = append(body[:len(body)-1], "]}"...)
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	whole := b.transport.exchange(ctx, request{method: http.MethodPost, path: "/v1/batch", body: body})

	switch {
	case len(batch) > 1 && whole.hasStatus(http.StatusBadRequest, http.StatusRequestEntityTooLarge):
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, e := range batch {
			e.batchSizeMax, e.inFlight = (len(batch)+1)/2, false
			e.uncertain = e.uncertain || whole.uncertain
		}
		b.queue = append(batch, b.queue...)
	case whole.problem != nil:
		for _, e := range batch {
			e.reply <- whole
		}
	default:
		b.deliverResults(batch, whole)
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
	for i, e := range batch {
		result := resultReply(results[i])
		if result.isNodeFailure() {
			b.transport.nodes.failed(whole.node)
		}
		result.uncertain = result.uncertain || whole.uncertain
		result.retryAfter = whole.retryAfter
		e.reply <- result
	}
}

func resultReply(body []byte) reply {
	if bytes.HasPrefix(body, []byte(`{"status":200,`)) {
		return reply{body: body}
	}
	var problem Problem
	// A type error skips only its field, and any other error leaves the status 0.
	_ = json.Unmarshal(body, &problem)
	switch {
	case problem.Status >= 300:
		return rejection(problem)
	case problem.Status >= 200:
		return reply{body: body}
	}
	return malformed()
}
