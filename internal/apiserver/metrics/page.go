package metrics

import (
	"github.com/skep-dev/skep/internal/telemetry/counters"
	"github.com/skep-dev/skep/internal/telemetry/promtext"
)

// kind is a Prometheus metric type.
type kind string

const (
	gauge     kind = "gauge"
	counter   kind = "counter"
	histogram kind = "histogram"
)

// metric is the name and description of a metric. The docs have the same list.
type metric struct {
	name   string
	kind   kind
	labels []string
	help   string
}

func (m *metric) describe() promtext.Metric {
	return promtext.Metric{Name: m.name, Help: m.help, Labels: m.labels}
}

// page is the answer to a scrape.
type page struct{ promtext.Page }

// put adds the value of a counter or a gauge.
func (p *page) put(m *metric, value float64, labels ...string) {
	if m.kind == counter {
		p.Counter(m.describe(), value, labels...)
	} else {
		p.Gauge(m.describe(), value, labels...)
	}
}

// times adds durations, by action if the metric has a label for it.
func (p *page) times(m *metric, all []counters.Times) {
	if len(all) == 0 && len(m.labels) == 0 {
		all = []counters.Times{{}} // an empty histogram, so that the metric is there before its first observation
	}
	for _, t := range all {
		h := promtext.Histogram{Bounds: counters.Bounds[:], Buckets: t.Buckets[:], Count: t.Count, Sum: t.Sum}
		p.Histogram(m.describe(), h, []string{t.Action}[:len(m.labels)]...)
	}
}
