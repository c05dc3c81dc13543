package qiang

import (
	"context"
	"maps"
	"sync"
	"time"
)

// orderQueues runs the calls on one order id one after another, in the order in which they entered.
type orderQueues struct {
	mu sync.Mutex
	// last has a channel for each busy order. It is closed when the order's last call has left.
	last map[string]chan struct{}
}

// enter returns when all earlier calls on the order have left, at the deadline, or when ctx ends.
// In each case, the caller must call leave.
func (q *orderQueues) enter(ctx context.Context, deadline time.Time, orderID string) (leave func()) {
	left := make(chan struct{})
	q.mu.Lock()
	previous := q.last[orderID]
	q.last[orderID] = left
	q.mu.Unlock()

	release := func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.last[orderID] == left {
			delete(q.last, orderID)
		}
		close(left)
	}
	if previous == nil {
		return release
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	select {
	case <-previous:
		return release
	case <-ctx.Done():
		// A call that timed out in the queue must not let its successor overtake its predecessor.
		return func() { go func() { <-previous; release() }() }
	}
}

// drain returns when all calls that have entered so far have left, or when ctx ends.
func (q *orderQueues) drain(ctx context.Context) {
	q.mu.Lock()
	busy := maps.Clone(q.last)
	q.mu.Unlock()
	for _, left := range busy {
		select {
		case <-left:
		case <-ctx.Done():
		}
	}
}
