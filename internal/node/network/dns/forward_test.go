package dns

import (
	"testing"
	"time"
)

func TestParseOptions(t *testing.T) {
	for _, c := range []struct {
		in   []string
		want Options
	}{
		{nil, Options{5 * time.Second, 2, false}},
		{[]string{"ndots:2", "timeout:1", "attempts:3", "rotate"}, Options{time.Second, 3, true}},
		{[]string{"timeout:0", "attempts:0"}, Options{time.Second, 1, false}},
		{[]string{"timeout:99999", "attempts:99"}, Options{30 * time.Second, 5, false}},
		{[]string{"timeout:x", "attempts", "timeout"}, Options{5 * time.Second, 2, false}},
	} {
		if got := ParseOptions(c.in); got != c.want {
			t.Errorf("%q: %+v, want %+v", c.in, got, c.want)
		}
	}
}
