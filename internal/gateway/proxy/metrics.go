package proxy

import (
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/telemetry/promtext"
)

// stats counts the requests that have ended.
type stats struct {
	classes [5]atomic.Uint64 // 1xx to 5xx
	buckets [len(feed.DurationBounds) + 1]atomic.Uint64
	micros  atomic.Int64
	left    atomic.Uint64 // the part of 4xx with statusClientGone
	cut     atomic.Uint64 // see feed.Requests.Cut
}

func (s *stats) observe(status int, took time.Duration) {
	s.classes[min(max(status/100, 1), 5)-1].Add(1)
	if status == statusClientGone {
		s.left.Add(1)
	}
	bucket, _ := slices.BinarySearch(feed.DurationBounds[:], took.Seconds())
	s.buckets[bucket].Add(1)
	s.micros.Add(took.Microseconds())
}

func (s *stats) durations() promtext.Histogram {
	h := promtext.Histogram{Bounds: feed.DurationBounds[:], Sum: float64(s.micros.Load()) / 1e6}
	for i := range s.buckets {
		n := s.buckets[i].Load()
		h.Buckets, h.Count = append(h.Buckets, n), h.Count+n
	}
	return h
}

// serveMetrics answers a scrape of Prometheus. Requests without a router have an empty service.
func (g *Gateway) serveMetrics(w http.ResponseWriter, _ *http.Request) {
	metric := func(name, help string, labels ...string) promtext.Metric {
		return promtext.Metric{Name: "skep_gateway_" + name, Help: help, Labels: labels}
	}
	var (
		requests  = metric("requests_total", "Requests that have ended, by the class of their status.", "service", "code")
		durations = metric("request_duration_seconds", "Time from the header of a request to the end of its response.", "service")
		open      = metric("open_requests", "Requests that are at a task or wait for one.", "service")
		waiting   = metric("waiting_requests", "Requests that wait for a task.", "service")
		cut       = metric("cut_requests_total", "Requests that were open when their task stopped or its node went down.", "service")
		page      promtext.Page
	)
	addRequests := func(service string, s *stats) {
		for i := range s.classes {
			page.Counter(requests, float64(s.classes[i].Load()), service, strconv.Itoa(i+1)+"xx")
		}
	}
	t := g.table.Load()
	for i, s := range t.services {
		addRequests(t.names[i], &s.stats)
		page.Histogram(durations, s.stats.durations(), t.names[i])
		page.Counter(cut, float64(s.stats.cut.Load()), t.names[i])
		page.Gauge(open, float64(s.open.Load()), t.names[i])
		page.Gauge(waiting, float64(s.waiting.Load()), t.names[i])
	}
	addRequests("", &g.unrouted)
	w.Header().Set("Content-Type", promtext.ContentType)
	w.Write(page.Bytes())
}
