package gateways

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestAnOutageThatIsOverIsNoBaseline(t *testing.T) {
	// Each letter is ten seconds with 20 requests.
	letters := map[rune]cluster.RequestCounts{
		'.': {Requests: 20},
		',': {Requests: 20, Failed: 1},
		'p': {Requests: 20, Failed: 3}, // one page
		'x': {Requests: 20, Failed: 20},
		's': {Requests: 20, Slow: 20},
		'd': {Requests: 10, Doubtful: 10},
	}
	many := strings.Repeat

	for name, c := range map[string]struct {
		history string
		bad     uint64
	}{
		"a long outage":          {"..xxxxxxxx..", 0},
		"short outages":          {"......x.......xx......", 0},
		"one page":               {many(".", 30) + many("p", 200) + many(".", 6), 0},
		"one of two gateways":    {"...." + many("x.", 30) + "....", 0},
		"slow answers":           {"..ssssssss..", 0},
		"errors of few clients":  {"..dddddddd..", 0},
		"it still lasts":         {"......xxxxxx", 120},
		"steady errors":          {many(",.", 100), 100},
		"steady errors and more": {many(",", 50) + "xxxx" + many(",", 50), 100},
		"a burst each minute":    {many("..x...", 60), 60 * 20},
	} {
		var site Site
		now := time.Unix(0, 0)
		for _, letter := range c.history {
			now = now.Add(10 * time.Second)
			site.Add(now, letters[letter])
		}

		if got := site.Baseline(now); got.Failed+got.Slow+got.Doubtful != c.bad || got.Requests == 0 {
			t.Errorf("%s: %+v, want %d bad answers", name, got, c.bad)
		}
	}
}
