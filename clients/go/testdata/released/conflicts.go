package main

import (
	"encoding/json"
	"net/http"
	"sync"

	"qiang"
)

// concurrentChangesRetryOnce checks that N changes of one promotion do not need N² requests.
func concurrentChangesRetryOnce() {
	const callers = 32
	var mutex sync.Mutex
	version, patches := 1, 0
	// The first attempts get their responses together, so all except one conflict.
	allSent := make(chan struct{})
	allRead, reads := make(chan struct{}), 0
	node := http.NewServeMux()
	node.HandleFunc("GET /v1/promotions/P", func(writer http.ResponseWriter, _ *http.Request) {
		mutex.Lock()
		response := with(promotion, object{"version": version})
		if reads++; reads == callers {
			close(allRead)
		}
		mutex.Unlock()
		<-allRead
		must(0, json.NewEncoder(writer).Encode(response))
	})
	node.HandleFunc("PATCH /v1/promotions/P", func(writer http.ResponseWriter, request *http.Request) {
		var sent qiang.PromotionChange
		must(0, json.NewDecoder(request.Body).Decode(&sent))
		status, response := http.StatusConflict, problemJSON("version_conflict")
		mutex.Lock()
		if sent.ExpectedVersion == int64(version) {
			version++
			status, response = http.StatusOK, with(promotion, nil)
		}
		if patches++; patches == callers {
			close(allSent)
		}
		mutex.Unlock()
		<-allSent
		writer.WriteHeader(status)
		must(0, json.NewEncoder(writer).Encode(response))
	})

	c := connect(node)
	defer c.Close()
	var group sync.WaitGroup
	for range callers {
		group.Add(1)
		go func() {
			defer group.Done()
			must(c.ChangePromotion(ctx, "P", qiang.PromotionChange{Terms: qiang.Terms{Limits: &limits}}))
		}()
	}
	group.Wait()
	equal(version, 1+callers)
	equal(patches, 2*callers-1)
}
