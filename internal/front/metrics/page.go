package metrics

import (
	"bytes"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/telemetry/counters"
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

// page is an answer in Prometheus' text format, version 0.0.4.
type page struct {
	bytes.Buffer
	last *metric
}

var (
	escapeLabel = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)
	escapeHelp  = strings.NewReplacer(`\`, `\\`, "\n", `\n`)
)

// put adds a value. The values of one metric must be added consecutively.
func (p *page) put(m *metric, value float64, labels ...string) {
	p.head(m)
	p.line(m.name, m.labels, labels, value)
}

func (p *page) head(m *metric) {
	if p.last != m {
		fmt.Fprintf(p, "# HELP %s %s\n# TYPE %s %s\n", m.name, escapeHelp.Replace(m.help), m.name, m.kind)
		p.last = m
	}
}

func (p *page) line(name string, keys, values []string, value float64) {
	p.WriteString(name)
	for i, key := range keys {
		p.WriteString(map[bool]string{true: "{", false: ","}[i == 0])
		p.WriteString(key + `="` + escapeLabel.Replace(strings.ToValidUTF8(values[i], "\ufffd")) + `"`)
	}
	if len(keys) > 0 {
		p.WriteByte('}')
	}
	p.WriteByte(' ')
	p.WriteString(number(value))
	p.WriteByte('\n')
}

func number(v float64) string {
	if math.IsInf(v, 1) {
		return "+Inf"
	}
	return strconv.FormatFloat(v, 'g', -1, 64)
}

// times adds durations, by action if the metric has a label for it.
func (p *page) times(m *metric, all []counters.Times) {
	p.head(m)
	if len(all) == 0 && len(m.labels) == 0 {
		all = []counters.Times{{}}
	}
	for _, t := range all {
		values := []string{t.Action}[:len(m.labels)]
		sum := uint64(0)
		for i, n := range t.Buckets {
			sum += n
			p.line(m.name+"_bucket", append(m.labels[:len(m.labels):len(m.labels)], "le"), append(values[:len(values):len(values)], number(counters.Bounds[i])), float64(sum))
		}
		p.line(m.name+"_bucket", append(m.labels[:len(m.labels):len(m.labels)], "le"), append(values[:len(values):len(values)], "+Inf"), float64(t.Count))
		p.line(m.name+"_sum", m.labels, values, t.Sum)
		p.line(m.name+"_count", m.labels, values, float64(t.Count))
	}
}
