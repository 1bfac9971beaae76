package servicecmd

import (
	"strings"
	"testing"

	"github.com/docker/cli/opts"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestHostFlagTellsPortsFromAddresses(t *testing.T) {
	entries := opts.NewListOpts(opts.ValidateExtraHost)
	h := &hostFlag{Value: &entries}
	if err := h.Set("b.test,a.test:8080/x"); err == nil || !strings.Contains(err.Error(), "--http-port 8080") {
		t.Errorf("with a port: %v", err)
	}
	h.names = nil
	for _, value := range []string{"db:192.0.2.1", "db:2001:db8::1", "München.test"} {
		if err := h.Set(value); err != nil {
			t.Error(err)
		}
	}
	var s swarm.ServiceSpec
	if setHostNames(&s, h.names, nil); s.Labels[labels.HTTPHost] != "xn--mnchen-3ya.test" || entries.Len() != 2 {
		t.Errorf("labels %v, entries %v", s.Labels, entries.String())
	}
	if setHostNames(&s, nil, []string{"münchen.test"}); len(s.Labels) > 0 {
		t.Errorf("after the removal: %v", s.Labels)
	}
}
