package daemon

import (
	"testing"
	"time"
)

func TestHostShutdownTimeout(t *testing.T) {
	for _, c := range []struct {
		flags []string
		want  time.Duration
	}{
		{nil, 75 * time.Second},
		{[]string{"--shutdown-timeout=15"}, 75 * time.Second},
		{[]string{"--shutdown-timeout=300"}, 5 * time.Minute},
		{[]string{"--shutdown-timeout=-1"}, 24 * time.Hour},
	} {
		conf, err := configured(t, c.flags, nil, "{}")
		if err != nil || conf.haltWithin() != c.want {
			t.Errorf("%v: %v, %v; want %v", c.flags, conf.haltWithin(), err, c.want)
		}
	}
}
