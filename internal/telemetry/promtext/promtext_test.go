package promtext

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPageGroupsValuesAndAddsUpBuckets(t *testing.T) {
	requests := Metric{Name: "requests_total", Help: "Requests.", Labels: []string{"service"}}
	var p Page
	p.Counter(requests, 2, "a\"\xff")
	p.Gauge(Metric{Name: "open", Help: "Open requests."}, 1)
	p.Counter(requests, 3, "")
	p.Histogram(Metric{Name: "seconds", Help: "Durations."}, Histogram{Bounds: []float64{0.005, 10}, Buckets: []uint64{1, 2}, Count: 7, Sum: 90.5})
	const want = `# HELP requests_total Requests.
# TYPE requests_total counter
requests_total{service="a\"` + "\ufffd" + `"} 2
requests_total{service=""} 3
# HELP open Open requests.
# TYPE open gauge
open 1
# HELP seconds Durations.
# TYPE seconds histogram
seconds_bucket{le="0.005"} 1
seconds_bucket{le="10"} 3
seconds_bucket{le="+Inf"} 7
seconds_sum 90.5
seconds_count 7
`
	if diff := cmp.Diff(want, string(p.Bytes())); diff != "" {
		t.Error(diff)
	}
}
