package gateways

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

func TestAWrongListenerIsNamedAndFailsSooner(t *testing.T) {
	for _, c := range []struct {
		addrs, symptom string
		limit          time.Duration
	}{
		{"10.0.1.7", "HOSTNAME=0.0.0.0", 0},
		{"127.0.0.1 ::1", "listens only on 127.0.0.1", loopbackLimit},
		{"", "needs a health check", CheckLimit},
		{"127.0.0.1 ::", "needs a health check", CheckLimit}, // it has begun to listen since the check
		{"10.0.1.7 10.0.0.7", "needs a health check", CheckLimit},
	} {
		var addrs []netip.Addr
		for text := range strings.FieldsSeq(c.addrs) {
			addrs = append(addrs, netip.MustParseAddr(text))
		}

		answer := Answer{Visit: feed.Visit{End: feed.VisitClosed}, Listener: wrongListener(addrs, netip.MustParseAddr("10.0.0.7"))}
		if !strings.Contains(answer.Symptom(), c.symptom) || answer.Limit() != c.limit {
			t.Errorf("at %q: after %s, %s", c.addrs, answer.Limit(), answer.Symptom())
		}
	}
}
