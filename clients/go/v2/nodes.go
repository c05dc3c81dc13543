package qiang

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// avoidFor is how long a node is skipped after a failure, even if it is named as the leader.
const avoidFor = 10 * time.Second

type node struct {
	url        string // without a trailing slash
	address    string // host:port, as in the qiang-leader header
	avoidUntil time.Time
}

// nodes chooses the node for each attempt. Requests go only to the configured nodes.
type nodes struct {
	all       []*node
	mu        sync.Mutex
	preferred *node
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
		all = append(all, &node{url: strings.TrimRight(text, "/"), address: net.JoinHostPort(u.Hostname(), port)})
	}
	return &nodes{all: all, preferred: all[0]}, nil
}

// pick returns the wanted or the preferred node, unless it failed recently. Otherwise it returns
// the node whose last failure is oldest.
func (n *nodes) pick(wanted *node) *node {
	n.mu.Lock()
	defer n.mu.Unlock()
	if choice := cmp.Or(wanted, n.preferred); choice.avoidUntil.Before(time.Now()) {
		return choice
	}
	return slices.MinFunc(n.all, func(a, b *node) int { return a.avoidUntil.Compare(b.avoidUntil) })
}

// pickAny returns a random node that has not failed recently. If all have, it returns the one whose
// last failure is oldest.
func (n *nodes) pickAny() *node {
	if healthy := n.healthy(); len(healthy) > 0 {
		return healthy[rand.N(len(healthy))]
	}
	return n.pick(nil)
}

func (n *nodes) healthy() []*node {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	return slices.DeleteFunc(slices.Clone(n.all), func(one *node) bool { return one.avoidUntil.After(now) })
}

// served records a response that does not name the leader.
func (n *nodes) served(from *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	from.avoidUntil = time.Time{}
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
