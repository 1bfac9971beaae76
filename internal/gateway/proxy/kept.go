package proxy

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"hash/maphash"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
)

// slowTime is the wait for the header of an answer from which a request is kept.
const slowTime = 2 * time.Second

// In each keptInterval, a service keeps up to keptOfAnyPage requests. After those it keeps one for each other page, up to
// keptInAll, and looks at no more than keptCandidates. A client adds at most keptOfClient.
const (
	keptInterval   = time.Second
	keptOfClient   = 20
	keptOfAnyPage  = 40
	keptInAll      = 80
	keptCandidates = 1000
)

// usualReasons are those of the gateway's own answers, by status.
var usualReasons = map[int]string{
	http.StatusBadRequest:            "The request is not valid, or its body has not arrived.",
	http.StatusRequestEntityTooLarge: "Its body is larger than the route allows.",
	http.StatusTooManyRequests:       "It is over the route's limit of requests.",
	statusClientGone:                 "The task had not answered when the client left.",
}

var clientSeed = maphash.MakeSeed()

// identify gives the request an id, unless it has a valid one.
func identify(x *exchange) {
	if sent := x.Header[feed.RequestIDHeader]; len(sent) == 1 && feed.ValidRequestID(sent[0]) {
		x.id[0] = sent[0]
		return
	}

	var random [8]byte
	binary.LittleEndian.PutUint64(random[:], rand.Uint64())
	x.id[0] = hex.EncodeToString(random[:])
}

// keepIfFailed keeps a request of a router that has ended, if it has failed or was slow.
func keepIfFailed(x *exchange, took time.Duration) {
	cut := x.truncated && !x.clientGone()
	if cut {
		x.reason = "The task has not sent the end of its answer."
	} else if !x.answered.IsZero() {
		took = x.answered.Sub(x.began) // a download takes as long as its client does
	}

	usual := x.status < http.StatusBadRequest || x.status == http.StatusUnauthorized || x.status == http.StatusNotFound || x.status == statusClientGone
	slow := took >= slowTime && x.body == nil // so does an upload
	if usual && !slow && !cut {
		return
	}

	s := x.router.service
	if x.pool != nil {
		s = x.pool.service
	}
	if s.kept.add(x, s.id, took) {
		signal(x.g.sendKeptSoon)
	}
}

// keptRequests has those of one service that the daemon has yet to get.
type keptRequests struct {
	mu         sync.Mutex
	all        []feed.KeptRequest
	pages      []string   // the status and the pattern of each
	ofClient   [256]uint8 // by feed.KeptRequest.Client
	candidates int
}

// add reports whether it has room for a request. Its cost is small when it has none, because all requests may be failing.
func (k *keptRequests) add(x *exchange, service string, took time.Duration) bool {
	source, _ := x.Client.Prefix(min(x.Client.BitLen(), 64)) // a client can choose any address of its IPv6 subnet
	client := uint8(maphash.Comparable(clientSeed, source))

	k.mu.Lock()
	defer k.mu.Unlock()
	if k.ofClient[client] == keptOfClient || len(k.all) == keptInAll || k.candidates == keptCandidates {
		return false
	}
	k.candidates++

	path := sanitize.Path(x.Path)
	page := strconv.Itoa(x.status) + sanitize.Pattern(path)
	if len(k.all) >= keptOfAnyPage && slices.Contains(k.pages, page) {
		return false
	}

	r := feed.KeptRequest{
		ID: x.id[0], Time: x.began, Method: x.Method, Host: x.Hostname, Path: path, Status: x.status, Duration: took,
		Service: service, Task: x.attempt.Task, Reason: x.reason, Client: client,
	}
	if own := x.w.Header().Get(feed.RequestIDHeader); feed.ValidRequestID(own) {
		r.ID = own // the one that the visitor has seen
	}
	if r.Reason == "" && x.answered.IsZero() {
		r.Reason = cmp.Or(usualReasons[x.status], "A middleware or label of the route has refused it.")
	}
	r.Method, r.Host = sanitize.Cut(r.Method, 20), sanitize.Cut(r.Host, 253)
	k.all, k.pages = append(k.all, r), append(k.pages, page)
	k.ofClient[client]++

	return true
}

// take returns the requests, and begins the next interval.
func (k *keptRequests) take() (all []feed.KeptRequest) {
	k.mu.Lock()
	defer k.mu.Unlock()
	all, k.all, k.pages, k.ofClient, k.candidates = k.all, nil, nil, [256]uint8{}, 0

	return all
}

// sendKept passes the kept requests to the daemon until ctx ends, and then once more. Those that it does not take wait
// for the next round, since requests often fail while the daemon restarts.
func (g *Gateway) sendKept(ctx context.Context) {
	const maxWaiting = 100
	var waiting [][]feed.KeptRequest
	for ctx.Err() == nil {
		if len(waiting) == 0 {
			select {
			case <-g.sendKeptSoon:
			case <-ctx.Done():
			}
		}
		_ = poll.Sleep(ctx, keptInterval) // if ctx has ended, this is the last round

		for _, s := range g.table.Load().services {
			if all := s.kept.take(); len(all) > 0 {
				waiting = append(waiting, all)
			}
		}

		call, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
		for len(waiting) > 0 && g.config.Source.Keep(call, waiting[0]) == nil {
			waiting = waiting[1:]
		}
		cancel()
		waiting = waiting[:min(len(waiting), maxWaiting)]
	}
}
