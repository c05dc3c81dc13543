package qiang

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"sync"
	"sync/atomic"
	"time"
)

// Each read in flight needs a connection, and page reads may leave that many open to each node.
const (
	pageReadsMax   = 16
	leaderReadsMax = 32
)

type flightKey struct{ token, path string }

// flight is one request. It has no deadline of its own, and ends when its last caller has left.
type flight struct {
	key    flightKey
	cancel context.CancelFunc
	trace  atomic.Pointer[trace]
	// done is closed when reply is set.
	done  chan struct{}
	reply reply

	// The mutex of reads guards these fields.
	waiters int
	sentAt  time.Time // zero while it is queued
}

// reads limits the reads in flight, and lets identical availability reads share one request.
type reads struct {
	transport *transport
	slots     chan struct{}
	mu        sync.Mutex
	shared    map[flightKey]*flight
}

func newReads(t *transport, limit int) *reads {
	return &reads{transport: t, slots: make(chan struct{}, limit), shared: map[flightKey]*flight{}}
}

// send makes one attempt, and returns when ctx ends at the latest.
func (r *reads) send(ctx context.Context, req request) reply {
	if ctx.Err() != nil {
		return failure("the request was not sent", false)
	}
	token, err := r.transport.token()
	if err != nil {
		return failure(err.Error(), false)
	}
	f := r.join(req, token)
	select {
	case <-f.done:
		return f.reply
	case <-ctx.Done():
	}
	wasLast, origin := r.leave(f), f.trace.Load()
	result := failure("no node responded", origin != nil)
	if origin != nil {
		result.from(*origin)
		if wasLast && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			r.transport.health.failed(origin.node)
		}
	}
	return result
}

func (r *reads) join(req request, token string) *flight {
	key := flightKey{token, req.path}
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.shared[key]
	// A request that has been silent for the hedge delay may be stuck, so later calls do not join it.
	if f == nil || (!f.sentAt.IsZero() && time.Since(f.sentAt) > r.transport.config.HedgeDelay) {
		ctx, cancel := context.WithCancel(context.Background())
		f = &flight{key: key, cancel: cancel, done: make(chan struct{})}
		if req.anyNode {
			r.shared[key] = f
		}
		go r.fly(ctx, f, req)
	}
	f.waiters++
	return f
}

func (r *reads) fly(ctx context.Context, f *flight, req request) {
	defer f.cancel()
	select {
	case r.slots <- struct{}{}:
	case <-ctx.Done():
		return
	}
	r.mu.Lock()
	f.sentAt = time.Now()
	r.mu.Unlock()
	req.trace = &f.trace
	f.reply = r.transport.exchangeAs(ctx, req, f.key.token)
	<-r.slots
	r.mu.Lock()
	r.unshare(f)
	if f.waiters > 1 {
		f.reply.shared = &sharedBody{}
	}
	r.mu.Unlock()
	close(f.done)
}

func (r *reads) leave(f *flight) (wasLast bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if f.waiters--; f.waiters == 0 {
		r.unshare(f)
		f.cancel()
	}
	return f.waiters == 0
}

// unshare needs the mutex.
func (r *reads) unshare(f *flight) {
	if r.shared[f.key] == f {
		delete(r.shared, f.key)
	}
}

// sharedBody decodes a response once for all callers. A copy costs much less than decoding.
type sharedBody struct {
	once  sync.Once
	value reflect.Value
	err   error
}

// unmarshal is like json.Unmarshal. All callers must pass the same body and type. s may be nil.
func (s *sharedBody) unmarshal(body []byte, response any) error {
	if s == nil {
		return json.Unmarshal(body, response)
	}
	target := reflect.ValueOf(response).Elem()
	s.once.Do(func() {
		s.value = reflect.New(target.Type())
		s.err = json.Unmarshal(body, s.value.Interface())
	})
	target.Set(s.value.Elem())
	detach(target)
	return s.err
}

// detach replaces the pointers and slices in the exported fields of a value by deep copies.
func detach(value reflect.Value) {
	switch kind := value.Kind(); {
	case !value.CanSet():
	case kind == reflect.Struct:
		for i := range value.NumField() {
			detach(value.Field(i))
		}
	case kind == reflect.Pointer && !value.IsNil():
		own := reflect.New(value.Type().Elem())
		own.Elem().Set(value.Elem())
		detach(own.Elem())
		value.Set(own)
	case kind == reflect.Slice && !value.IsNil():
		value.Set(reflect.AppendSlice(reflect.MakeSlice(value.Type(), 0, value.Len()), value))
		for i := range value.Len() {
			detach(value.Index(i))
		}
	}
}
