package agent

import (
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/jsonstream"
)

// progress sums up the progress of a pull, for the task's message.
type progress struct {
	layers   map[string]*jsonstream.Progress
	reported time.Time
}

const reportEvery = 2 * time.Second

// add records a message. It returns the text to report, or "" if the last report was too recent.
func (p *progress) add(m jsonstream.Message, now time.Time) string {
	if m.Progress == nil || m.Progress.Total <= 0 || m.ID == "" {
		return ""
	}
	p.layers[m.ID] = m.Progress
	if now.Sub(p.reported) < reportEvery {
		return ""
	}
	p.reported = now
	var current, total int64
	for _, l := range p.layers {
		current += l.Current
		total += l.Total
	}
	return units.HumanSize(float64(current)) + " of " + units.HumanSize(float64(total))
}
