package qiang

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// pollInterval is the pause between two polls. It is up to half of this shorter or longer, so that
	// a poll meets the start of a sale.
	pollInterval = time.Second
	// Without a successful poll for freshFor, nothing can be bought. It allows for a failover during
	// a poll.
	freshFor = 5 * time.Second
	waitStep = 10 * time.Millisecond
)

var errNoLeader = fmt.Errorf("%w: no node has a leader", ErrUnavailable)

// SalesView has the running and next sales of one channel in memory. No read waits for qiang. Share
// it among all goroutines. They also share what the pointers and slices of a sale refer to, so do
// not change that.
type SalesView struct {
	snapshot atomic.Pointer[snapshot]
	// open ends when the view or its client is closed.
	open  context.Context
	close context.CancelFunc

	logger            *slog.Logger
	hasLoggedCurrency atomic.Bool
}

// snapshot never changes once it is published.
type snapshot struct {
	pages      map[string]*salesPage // by the value of "after" that reads them
	bySku      map[string][]*Availability
	nextStart  *time.Time
	clock      serverClock
	freshUntil time.Time
	err        error
}

// SalesView keeps the running and next sales of a channel in memory, and polls them every second.
// Create one view for each channel. It does not wait for the first load.
func (c *Client) SalesView(channel string) *SalesView {
	view, now := &SalesView{logger: c.config.Logger}, time.Now()
	view.open, view.close = context.WithCancel(c.transport.open)
	view.snapshot.Store(&snapshot{clock: serverClock{now, now}})
	go view.poll(c, channel)
	return view
}

// Loaded is false until the first load. The view is empty until then, whatever is on sale.
func (v *SalesView) Loaded() bool { return len(v.snapshot.Load().pages) > 0 }

// Stale is true before the first load, in an outage and after Close. Nothing is buyable then.
func (v *SalesView) Stale() bool { return v.isStale(v.snapshot.Load()) }

// Err says why the last poll failed. It is nil if that succeeded, or if none has ended yet.
func (v *SalesView) Err() error { return v.snapshot.Load().err }

// ServerTime is the time on qiang's clock, for countdowns. Before the first load, it is this
// machine's.
func (v *SalesView) ServerTime() time.Time { return v.snapshot.Load().clock.now() }

// Sales returns the running and the next sales of a SKU, by start time.
func (v *SalesView) Sales(skuID string) (sales []Availability) {
	current := v.snapshot.Load()
	for _, sale := range current.bySku[skuID] {
		if sale.EndsAt == nil || current.clock.now().Before(*sale.EndsAt) {
			sales = append(sales, *sale)
		}
	}
	if len(sales) > 0 && v.isStale(current) {
		for i := range sales {
			// As in a stale list from a node.
			sale := &sales[i]
			sale.Buyable, sale.WaitingListOpen, sale.Stale = Ptr(false), Ptr(false), Ptr(true)
			sale.Reason = cmp.Or(sale.Reason, CodeUnavailable)
		}
	}
	return sales
}

// BestOffer returns the sale with the lowest price that applies now, or false for the usual price.
// A pending draw comes last. The first currency that is not three capital letters is logged.
func (v *SalesView) BestOffer(skuID, currency string) (best Availability, found bool) {
	if !isCurrency(currency) && !v.hasLoggedCurrency.Swap(true) {
		v.logger.Warn("qiang: cannot find an offer, because the currency is not three capital letters such as USD",
			"currency", currency)
	}
	for _, sale := range v.Sales(skuID) {
		if sale.PriceState == "promotion" && sale.Currency == currency && (!found || isBetterOffer(&sale, &best)) {
			best, found = sale, true
		}
	}
	return best, found
}

func isCurrency(text string) bool {
	return len(text) == 3 && !strings.ContainsFunc(text, func(letter rune) bool { return letter < 'A' || letter > 'Z' })
}

func isBetterOffer(one, other *Availability) bool {
	if isDraw := other.Reason == CodeDrawPending; isDraw != (one.Reason == CodeDrawPending) {
		return isDraw
	}
	return orZero(one.CurrentPriceCents) < orZero(other.CurrentPriceCents)
}

// WaitUntilFresh returns false if the view is still stale when ctx ends.
func (v *SalesView) WaitUntilFresh(ctx context.Context) bool {
	for v.Stale() {
		if v.open.Err() != nil || !sleep(ctx, waitStep) {
			return false
		}
	}
	return true
}

// Close stops the polls. Closing the client does so too.
func (v *SalesView) Close() { v.close() }

func (v *SalesView) isStale(current *snapshot) bool {
	return v.open.Err() != nil || time.Until(current.freshUntil) <= 0
}

func (v *SalesView) poll(c *Client, channel string) {
	for {
		last := v.snapshot.Load()
		next := last.refreshed(v.open, c, channel)
		if v.open.Err() != nil {
			return
		}
		v.snapshot.Store(&next)
		if next.err != nil && last.err == nil {
			c.config.Logger.Warn("qiang: cannot read the current sales, so none is buyable for now", "error", next.err)
		}
		if !sleep(v.open, next.pause()) {
			return
		}
	}
}

// refreshed keeps the sales if the poll fails.
func (s snapshot) refreshed(ctx context.Context, c *Client, channel string) snapshot {
	pages, clock := map[string]*salesPage{}, s.clock
	s.freshUntil, s.err = time.Time{}, nil
	for after := ""; pages[after] == nil; after = pages[after].next {
		page, err := c.readSalesPage(ctx, channel, after, s.pages[after], &clock)
		if err != nil {
			s.err = err
			return s
		}
		if page.isStale {
			s.err = errNoLeader
			// A node without a leader may know less than the view does.
			if len(s.pages) > 0 {
				return s
			}
		}
		pages[after] = page
	}
	if !maps.Equal(pages, s.pages) {
		s.index(pages)
	}
	if s.clock = clock; s.err == nil {
		s.freshUntil = time.Now().Add(freshFor)
	}
	return s
}

func (s *snapshot) index(pages map[string]*salesPage) {
	s.pages, s.bySku, s.nextStart = pages, make(map[string][]*Availability, len(s.bySku)), nil
	for _, page := range pages {
		for i := range page.sales {
			sale := &page.sales[i]
			for _, skuID := range sale.SkuIDs {
				if at, isListed := slices.BinarySearchFunc(s.bySku[skuID], sale, compareStarts); !isListed {
					s.bySku[skuID] = slices.Insert(s.bySku[skuID], at, sale)
				}
			}
			if sale.State == "scheduled" && (s.nextStart == nil || startOf(sale).Before(*s.nextStart)) {
				s.nextStart = sale.StartsAt
			}
		}
	}
}

func compareStarts(one, other *Availability) int {
	return cmp.Or(startOf(one).Compare(startOf(other)), cmp.Compare(one.PromotionID, other.PromotionID))
}

func startOf(sale *Availability) time.Time {
	if sale.StartsAt == nil {
		return time.Time{}
	}
	return *sale.StartsAt
}

func (s *snapshot) pause() time.Duration {
	if s.err == nil && s.nextStart != nil {
		if untilStart := s.nextStart.Sub(s.clock.now()); untilStart <= pollInterval*3/2 {
			return max(untilStart, pollInterval/2)
		}
	}
	return pollInterval
}
