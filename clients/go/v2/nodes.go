package qiang

import (
	"cmp"
	"errors"
	"math"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// A failed node is skipped for at least avoidFor, even if it is named as the leader. Then a probe
	// must find it ready.
	avoidFor = 10 * time.Second
	// A node is near if its latency is at most nearFactor times the lowest one, plus the margin.
	nearFactor        = 1.5
	nearMarginSeconds = 0.001
	// One response raises a node's latency by at most this factor, so that a pause of the client
	// does not count.
	latencyRiseMax = 1.1
	// To measure the nodes, the first few reads for each node, and then one read in sampleEvery, go
	// to all nodes in turn.
	firstSamples = 3
	sampleEvery  = 16
)

type node struct {
	url            string    // without a trailing slash
	address        string    // host:port, as in the qiang-leader header
	avoidUntil     time.Time // zero unless the node has failed; then the time of its next probe
	latencySeconds float64
}

// nodes chooses the node for each attempt. Requests go only to the configured nodes.
type nodes struct {
	all         []*node
	mu          sync.Mutex
	preferred   *node
	reads, turn uint
}

func parseNodes(urls []string) (*nodes, error) {
	if len(urls) == 0 {
		return nil, errors.New("qiang: at least one node URL is required")
	}
	var all []*node
	for _, text := range urls {
		u, err := url.Parse(text)
		if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" ||
			u.User != nil || strings.ContainsAny(text, "?#") {
			return nil, errors.New("qiang: a node URL must look like http://host:7400 or https://host:7400")
		}
		port := cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
		address := net.JoinHostPort(u.Hostname(), port)
		all = append(all, &node{url: strings.TrimRight(text, "/"), address: address, latencySeconds: math.Inf(1)})
	}
	return &nodes{all: all, preferred: all[0], turn: uint(rand.N(len(all)))}, nil
}

// pick returns the wanted or the preferred node, unless it has failed. Otherwise it returns
// the node whose last failure is oldest.
func (n *nodes) pick(wanted *node) *node {
	n.mu.Lock()
	defer n.mu.Unlock()
	if choice := cmp.Or(wanted, n.preferred); choice.avoidUntil.IsZero() {
		return choice
	}
	return slices.MinFunc(n.all, func(a, b *node) int { return a.avoidUntil.Compare(b.avoidUntil) })
}

// pickNear mostly returns a random near node. If all nodes have failed, it returns the one
// whose last failure is oldest.
func (n *nodes) pickNear() *node {
	healthy := n.healthy()
	if len(healthy) == 0 {
		return n.pick(nil)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.reads++; n.reads <= firstSamples*uint(len(n.all)) || n.reads%sampleEvery == 0 {
		n.turn++
		return healthy[n.turn%uint(len(healthy))]
	}
	limit := math.Inf(1)
	for _, one := range healthy {
		limit = min(limit, one.latencySeconds*nearFactor+nearMarginSeconds)
	}
	near := slices.DeleteFunc(healthy, func(one *node) bool { return one.latencySeconds > limit })
	return near[rand.N(len(near))]
}

func (n *nodes) healthy() []*node {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(n.all), func(one *node) bool { return !one.avoidUntil.IsZero() })
}

// takeDue returns the failed nodes whose probe is due. Their next one is due after the interval.
func (n *nodes) takeDue(interval time.Duration) (due []*node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, one := range n.all {
		if !one.avoidUntil.IsZero() && time.Until(one.avoidUntil) <= 0 {
			one.avoidUntil = time.Now().Add(interval)
			due = append(due, one)
		}
	}
	return due
}

func (n *nodes) recovered(ready *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	ready.avoidUntil = time.Time{}
}

// served records a response from the node's own replica.
func (n *nodes) served(from *node, duration time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	from.avoidUntil = time.Time{}
	// A coarse clock may have measured 0, which could never rise.
	from.latencySeconds = min(duration.Seconds(), max(from.latencySeconds, nearMarginSeconds)*latencyRiseMax)
}

func (n *nodes) responded(from *node, leader string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	from.avoidUntil = time.Time{}
	n.preferred = from
	if i := slices.IndexFunc(n.all, func(other *node) bool { return strings.EqualFold(other.address, leader) }); i >= 0 {
		n.preferred = n.all[i]
	}
}

func (n *nodes) failed(failed *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	failed.avoidUntil = time.Now().Add(avoidFor)
}
