package qiang

import (
	"context"
	"sync"
	"time"
)

const (
	// A client is idle after idleAfter without a request. This is also the interval between its checks.
	idleAfter = 2 * time.Second
	// The checks stop after watchFor without a request, because the client may never be closed.
	watchFor = time.Minute
)

// idleWatch schedules the health checks of an idle client, so that it knows of an outage before its
// next grab.
type idleWatch struct {
	// open is cancelled when the client is closed.
	open      context.Context
	check     func()
	createdAt time.Time

	mu         sync.Mutex
	usedAt     time.Time
	isWatching bool
}

func newIdleWatch(open context.Context, check func()) *idleWatch {
	now := time.Now()
	return &idleWatch{open: open, check: check, createdAt: now, usedAt: now}
}

func (w *idleWatch) recordRequest() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.usedAt = time.Now()
	// A program may create a client for each call. Checks would keep the connections of all those
	// clients open.
	if !w.isWatching && w.usedAt.Sub(w.createdAt) >= idleAfter {
		w.isWatching = true
		time.AfterFunc(idleAfter, w.onTimer)
	}
}

// isStale reports whether the client is idle without checks, and so may have missed an outage.
func (w *idleWatch) isStale() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.isWatching && time.Since(w.usedAt) >= idleAfter
}

func (w *idleWatch) onTimer() {
	w.mu.Lock()
	defer w.mu.Unlock()
	idle := time.Since(w.usedAt)
	if idle > watchFor || w.open.Err() != nil {
		w.isWatching = false
		return
	}
	if idle >= idleAfter {
		go w.check()
	}
	time.AfterFunc(idleAfter, w.onTimer)
}
