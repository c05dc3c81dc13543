// Command bench has the buyers of clients/conformance/bench.py.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"qiang/v2"
)

const ip, noLimit = "203.0.113.9", "1000000000"

var (
	urls, ports, sha = strings.Split(os.Args[1], ","), strings.Split(os.Args[2], ","), os.Args[3]

	client = must(qiang.NewClient(qiang.Config{Nodes: urls}))
	bare   = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1024}}
	// view exists only while the rounds need one.
	view *qiang.SalesView
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

type round struct {
	system, load, sale string
	promotions, first  int64
	end                time.Time
	buyers, granted    atomic.Int64
}

func (r *round) call(server int) {
	master, replica := dial(0), dial(server)
	defer master.Close()
	defer replica.Close()
	for time.Now().Before(r.end) {
		number := r.first + r.buyers.Add(1) - 1
		promotion := r.sale + "-" + strconv.FormatInt(number%r.promotions, 10)
		r.read(replica, server, promotion)
		if r.load == "rush" {
			r.read(replica, server, promotion)
			r.read(replica, server, promotion)
			if r.grab(master, r.sale+"-o"+strconv.FormatInt(number, 10), promotion) {
				r.granted.Add(1)
			}
		}
	}
}

func (r *round) read(replica redis, server int, promotion string) {
	switch r.system {
	case "qiang":
		must(client.Availability(context.Background(), promotion))
	case "view":
		if len(view.Sales(promotion)) != 1 {
			log.Fatal("the view lacks ", promotion)
		}
	case "redis":
		replica.ask("HGET", promotion, "b")
	default:
		response := must(bare.Get(urls[server] + "/v1/availability?promotion_id=" + promotion))
		defer response.Body.Close()
		var result qiang.Availability
		if json.Unmarshal(must(io.ReadAll(response.Body)), &result) != nil || result.State == "" {
			log.Fatal("a read has failed: ", response.Status)
		}
	}
}

func (r *round) grab(master redis, id, promotion string) bool {
	if r.system == "redis" {
		return master.ask("EVALSHA", sha, "1", promotion, "r:"+id, "p:"+id, "i:"+ip, "1", noLimit, "1", noLimit, "0") == 1
	}
	items := []qiang.Units{{PromotionID: promotion, Quantity: 1}}
	grab := qiang.Grab{OrderID: id, Pin: id, IP: ip, Channel: "app", Items: items}
	return must(client.Grab(context.Background(), grab)).Granted
}

func prepareView(isNeeded bool) {
	if isNeeded && view == nil {
		view = client.SalesView("app")
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if !view.WaitUntilFresh(ctx) {
			log.Fatal("the view does not load: ", view.Err())
		}
	} else if !isNeeded && view != nil {
		view.Close()
		view = nil
	}
}

func main() {
	fmt.Println(redisClient + ",net/http")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		r, callers, seconds := &round{}, 0, ""
		must(fmt.Sscan(lines.Text(), &r.system, &r.load, &r.sale, &r.promotions, &r.first, &callers, &seconds))
		prepareView(r.system == "view")
		r.end = time.Now().Add(must(time.ParseDuration(seconds + "s")))
		var group sync.WaitGroup
		for caller := range callers {
			group.Add(1)
			go func() {
				defer group.Done()
				r.call(caller % len(urls))
			}()
		}
		group.Wait()
		fmt.Println(r.buyers.Load(), r.granted.Load())
	}
}
