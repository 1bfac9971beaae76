package proxy

import (
	"bufio"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/gateway/feed"
)

// stats counts the requests that have ended.
type stats struct {
	classes [5]atomic.Uint64 // 1xx to 5xx
	buckets [len(feed.DurationBounds) + 1]atomic.Uint64
	micros  atomic.Int64
}

func (s *stats) observe(status int, took time.Duration) {
	s.classes[min(max(status/100, 1), 5)-1].Add(1)
	bucket, _ := slices.BinarySearch(feed.DurationBounds[:], took.Seconds())
	s.buckets[bucket].Add(1)
	s.micros.Add(took.Microseconds())
}

// serveMetrics writes the text format of Prometheus. Requests without a router have an empty service.
func (g *Gateway) serveMetrics(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	out := bufio.NewWriter(w)
	defer out.Flush()
	t := g.table.Load()
	family := func(name, kind, help string, write func(name, service string, s *service)) {
		name = "skep_gateway_" + name
		fmt.Fprintf(out, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, kind)
		for i, s := range t.services {
			write(name, t.names[i], s)
		}
	}
	classes := func(name, service string, s *stats) {
		for i := range s.classes {
			fmt.Fprintf(out, "%s{service=%q,code=\"%dxx\"} %d\n", name, service, i+1, s.classes[i].Load())
		}
	}
	family("requests_total", "counter", "Requests that have ended, by the class of their status.", func(name, service string, s *service) {
		classes(name, service, &s.stats)
	})
	classes("skep_gateway_requests_total", "", &g.unrouted)
	family("request_duration_seconds", "histogram", "Time from the header of a request to the end of its response.", func(name, service string, s *service) {
		var count uint64
		for i := range s.stats.buckets {
			limit := "+Inf"
			if i < len(feed.DurationBounds) {
				limit = strconv.FormatFloat(feed.DurationBounds[i], 'f', -1, 64)
			}
			count += s.stats.buckets[i].Load()
			fmt.Fprintf(out, "%s_bucket{service=%q,le=%q} %d\n", name, service, limit, count)
		}
		fmt.Fprintf(out, "%s_sum{service=%q} %g\n", name, service, float64(s.stats.micros.Load())/1e6)
		fmt.Fprintf(out, "%s_count{service=%q} %d\n", name, service, count)
	})
	family("open_requests", "gauge", "Requests that are at a task or wait for one.", func(name, service string, s *service) {
		fmt.Fprintf(out, "%s{service=%q} %d\n", name, service, s.open.Load())
	})
	family("waiting_requests", "gauge", "Requests that wait for a task.", func(name, service string, s *service) {
		fmt.Fprintf(out, "%s{service=%q} %d\n", name, service, s.waiting.Load())
	})
}
