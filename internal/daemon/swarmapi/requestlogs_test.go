package swarmapi

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/skepapi"
)

func TestABusyLogKeepsItsErrorsAndTheLinesOfTheRequest(t *testing.T) {
	r := skepapi.Request{ID: "f00d", Time: time.Now(), Duration: time.Second}

	var lines selection
	for _, at := range []time.Time{r.Time, r.Time.Add(2 * time.Second)} {
		for i := range 300 {
			text := map[int]string{100: "f00d begins", 101: "PoolError: exhausted at " + at.Format("5")}[i]
			lines.add(skepapi.RequestLine{Time: at, Text: text}, r)
		}
	}

	if len(lines.named) != 2 || len(lines.errors) != 1 || len(lines.before) != 60 || len(lines.after) != 20 {
		t.Errorf("got %d with the id, %d errors, %d before and %d after", len(lines.named), len(lines.errors), len(lines.before), len(lines.after))
	}
}
