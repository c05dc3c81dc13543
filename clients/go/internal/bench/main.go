// Command bench prints the grabs per second of concurrent callers.
// Arguments: MODE URL PROMOTION CALLERS SECONDS.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"qiang/v2"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	mode, url, promotion := os.Args[1], os.Args[2], os.Args[3]
	callers, duration := must(strconv.Atoi(os.Args[4])), must(time.ParseDuration(os.Args[5]+"s"))
	client := must(qiang.NewClient(qiang.Config{Nodes: []string{url}}))
	plain := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}

	granted := func(grab qiang.Grab) bool {
		if mode == "client" {
			return must(client.Grab(context.Background(), grab)).Granted
		}
		response := must(plain.Post(url+"/v1/grabs", "application/json", bytes.NewReader(must(json.Marshal(grab)))))
		defer response.Body.Close()
		var result qiang.GrabResult
		return json.Unmarshal(must(io.ReadAll(response.Body)), &result) == nil && len(result.Items) == 1
	}

	var sent atomic.Int64
	measure := func() float64 {
		start, before := time.Now(), sent.Load()
		var group sync.WaitGroup
		for range callers {
			group.Add(1)
			go func() {
				defer group.Done()
				for time.Since(start) < duration {
					id := promotion + "-" + strconv.FormatInt(sent.Add(1), 10)
					items := []qiang.Units{{PromotionID: promotion, Quantity: 1}}
					if !granted(qiang.Grab{OrderID: id, Pin: id, IP: "203.0.113.9", Channel: "app", Items: items}) {
						log.Fatal(id, " was not granted")
					}
				}
			}()
		}
		group.Wait()
		return float64(sent.Load()-before) / time.Since(start).Seconds()
	}
	measure() // The first round is the warm-up.
	rate := measure()
	fmt.Printf("%.0f %d\n", rate, sent.Load())
}
