// Package promtext collects the values of a scrape and has Prometheus' library encode them in its text format. The
// daemon and the gateway keep their own counters, so they need no registry.
package promtext

import (
	"bytes"
	"strings"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
)

// ContentType is the media type of a Page.
const ContentType = "text/plain; version=" + expfmt.TextVersion + "; charset=utf-8"

// Metric describes a metric. Labels are the names of its labels.
type Metric struct {
	Name, Help string
	Labels     []string
}

// Histogram is a distribution of values. Buckets[i] counts those above Bounds[i-1] and up to Bounds[i]. Count also
// includes the values above the last bound.
type Histogram struct {
	Bounds  []float64
	Buckets []uint64
	Count   uint64
	Sum     float64
}

// Page is the answer to a scrape. Its metrics are in the order in which they were first added.
type Page struct {
	families []*dto.MetricFamily
}

// Counter adds the value of a counter, with one value for each of its labels.
func (p *Page) Counter(m Metric, value float64, labels ...string) {
	p.add(m, dto.MetricType_COUNTER, labels).Counter = &dto.Counter{Value: &value}
}

// Gauge adds the value of a gauge, with one value for each of its labels.
func (p *Page) Gauge(m Metric, value float64, labels ...string) {
	p.add(m, dto.MetricType_GAUGE, labels).Gauge = &dto.Gauge{Value: &value}
}

// Histogram adds a histogram, with one value for each of its labels.
func (p *Page) Histogram(m Metric, h Histogram, labels ...string) {
	out := &dto.Histogram{SampleCount: &h.Count, SampleSum: &h.Sum}
	var total uint64
	for i, bound := range h.Bounds {
		total += h.Buckets[i]
		out.Bucket = append(out.Bucket, &dto.Bucket{UpperBound: &bound, CumulativeCount: new(total)})
	}
	p.add(m, dto.MetricType_HISTOGRAM, labels).Histogram = out
}

func (p *Page) add(m Metric, kind dto.MetricType, labels []string) *dto.Metric {
	sample := &dto.Metric{}
	for i, name := range m.Labels {
		// Prometheus rejects the whole scrape if a label is not valid UTF-8.
		sample.Label = append(sample.Label, &dto.LabelPair{Name: &name, Value: new(strings.ToValidUTF8(labels[i], "\ufffd"))})
	}
	for _, f := range p.families {
		if f.GetName() == m.Name {
			f.Metric = append(f.Metric, sample)
			return sample
		}
	}
	p.families = append(p.families, &dto.MetricFamily{Name: new(m.Name), Help: new(m.Help), Type: new(kind), Metric: []*dto.Metric{sample}})
	return sample
}

// Bytes returns the page in the text format.
func (p *Page) Bytes() []byte {
	var out bytes.Buffer
	for _, f := range p.families {
		if _, err := expfmt.MetricFamilyToText(&out, f); err != nil {
			panic(err) // a metric has no name, or values of two kinds
		}
	}
	return out.Bytes()
}
