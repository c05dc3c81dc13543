// Command purchases measures what a shop gets: purchases through this library, on the cluster that
// `qiang init` writes, with TLS and the shop's token. It needs Linux.
//
// It prints figures only if every purchase succeeded and the audit of the units passed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"qiang/v2"
)

// The promotion is like that of `qiang-load run purchase`. It never sells out.
const (
	promotionID = "hot"
	quantity    = 2_000_000_000
	priceCents  = 100
	currency    = "CNY"
)

func main() {
	binary := flag.String("qiang", "qiang", "path of the qiang binary")
	dataDir := flag.String("data-dir", "/var/tmp", "directory on the disk to be measured")
	buyers := flag.Int("buyers", 4096, "concurrent buyers, who share one client")
	duration := flag.Duration("duration", time.Minute, "how long new purchases start")
	flag.Parse()
	log.SetFlags(0)
	if *buyers < 1 || *duration <= 0 {
		log.Fatal("-buyers and -duration must be positive")
	}
	if err := run(*binary, *dataDir, *buyers, *duration); err != nil {
		log.Fatal(err)
	}
}

func run(binary, dataDir string, buyers int, duration time.Duration) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	folder, err := os.MkdirTemp(dataDir, "qiang-purchases-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	c := &cluster{binary: binary, folder: folder}
	defer c.stop()
	if err := c.start(ctx); err != nil {
		return err
	}
	admin, err := c.client("admin.token")
	if err != nil {
		return err
	}
	defer admin.Close()
	shop, err := c.client("shop.token")
	if err != nil {
		return err
	}
	defer shop.Close()
	price := &qiang.Price{OriginalCents: 2 * priceCents, PromotionCents: priceCents, Currency: currency}
	terms := qiang.Terms{Price: price, Limits: &qiang.Limits{PerPin: 1}}
	promotion := qiang.NewPromotion{PromotionID: promotionID, Quantity: quantity, Terms: terms}
	if _, err := admin.CreatePromotion(ctx, promotion); err != nil {
		return fmt.Errorf("cannot create the promotion: %w", err)
	}

	before, errBefore := c.cpuTimes()
	start := time.Now()
	latencies, err := sell(ctx, shop, buyers, start.Add(duration))
	elapsed := time.Since(start)
	after, errAfter := c.cpuTimes()
	if err := errors.Join(err, errBefore, errAfter); err != nil {
		return err
	}
	purchases := len(latencies) / 2
	if err := audit(ctx, c, admin, int64(purchases)); err != nil {
		return fmt.Errorf("the audit failed: %w", err)
	}

	slices.Sort(latencies)
	percentile := func(p int) time.Duration { return latencies[(len(latencies)-1)*p/100].Round(100 * time.Microsecond) }
	each := func(used time.Duration) time.Duration {
		return (used / time.Duration(purchases)).Round(time.Microsecond)
	}
	fmt.Printf("%d nodes and the archiver on this machine, TLS, real syncs, loopback network, %d buyers\n", len(nodes), buyers)
	fmt.Printf("%.0f purchases/s for %.0f s\n", float64(purchases)/elapsed.Seconds(), elapsed.Seconds())
	fmt.Printf("a reserve or settle: median %v, p99 %v, maximum %v\n", percentile(50), percentile(99), percentile(100))
	fmt.Printf("CPU time per purchase: nodes %v, archiver %v, client %v\n",
		each(after.nodes-before.nodes), each(after.archiver-before.archiver), each(after.client-before.client))
	fmt.Printf("audit: %d units acknowledged and confirmed, none held, and the counters equal the flows\n", purchases)
	return nil
}

// sell lets each buyer make one purchase after another, until the end or the first failure. It
// returns the latencies of the calls, two for each purchase.
func sell(ctx context.Context, shop *qiang.Client, buyers int, end time.Time) ([]time.Duration, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	latencies := make([][]time.Duration, buyers)
	var orders atomic.Int64
	var group sync.WaitGroup
	for buyer := range buyers {
		group.Add(1)
		go func() {
			defer group.Done()
			for more := true; more; more = ctx.Err() == nil && time.Now().Before(end) {
				reserve, settle, err := purchase(ctx, shop, orders.Add(1))
				if err != nil {
					fail(err)
				}
				latencies[buyer] = append(latencies[buyer], reserve, settle)
			}
		}()
	}
	group.Wait()
	return slices.Concat(latencies...), context.Cause(ctx)
}

// purchase follows the checkout guide for one unit, and returns the latencies of its two calls.
func purchase(ctx context.Context, shop *qiang.Client, number int64) (reserve, settle time.Duration, _ error) {
	items := []qiang.Units{{PromotionID: promotionID, Quantity: 1, TotalCents: qiang.Ptr(int64(priceCents)), Currency: currency}}
	id, ip := strconv.FormatInt(number, 10), netip.AddrFrom4([4]byte{10, byte(number >> 16), byte(number >> 8), byte(number)})
	cart := qiang.Grab{OrderID: "order-" + id, Pin: "buyer-" + id, IP: ip.String(), Channel: "app", Items: items}
	start := time.Now()
	result, err := shop.Reserve(ctx, cart)
	if err != nil {
		return 0, 0, fmt.Errorf("cannot reserve %s: %w", cart.OrderID, err)
	}
	if !result.Granted {
		return 0, 0, fmt.Errorf("%s was refused: %+v", cart.OrderID, result.Refusal)
	}
	reserved := time.Now()
	settlement, err := shop.Settle(ctx, cart.OrderID, items)
	if err != nil {
		return 0, 0, fmt.Errorf("cannot settle %s: %w", cart.OrderID, err)
	}
	if len(settlement.Unsold) > 0 {
		return 0, 0, fmt.Errorf("%s was paid but not sold: %v", cart.OrderID, settlement.UnsoldReasons)
	}
	return reserved.Sub(start), time.Since(reserved), nil
}

// audit compares the acknowledged purchases with the counters, and the counters with the flows.
func audit(ctx context.Context, c *cluster, admin *qiang.Client, purchases int64) error {
	p, err := admin.GetPromotion(ctx, promotionID)
	if err != nil {
		return err
	}
	if p.Granted != purchases || p.Confirmed != purchases || p.Held != 0 || p.Remaining != quantity-purchases {
		return fmt.Errorf("%d of %d units were acknowledged, but %d are granted, %d confirmed, %d held and %d remaining",
			purchases, p.Quantity, p.Granted, p.Confirmed, p.Held, p.Remaining)
	}
	return c.runAsAdmin(ctx, "flows", "verify")
}
