package servicecmd

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestPortsAreListedWithTheirAddresses(t *testing.T) {
	var s swarm.Service
	for i := range uint32(3) {
		s.Endpoint.Ports = append(s.Endpoint.Ports, swarm.PortConfig{Protocol: "tcp", PublishedPort: 3000 + i, TargetPort: 80 + i})
	}
	for label, want := range map[string]string{
		"127.0.0.1:3000": "127.0.0.1:3000->80/tcp, *:3001-3002->81-82/tcp",
		"2001:db8::1":    "[2001:db8::1]:3000-3002->80-82/tcp",
	} {
		s.Spec.Labels = map[string]string{labels.PublishAddress: label}
		if got := addressedPorts(s); got != want {
			t.Errorf("%s: %q, want %q", label, got, want)
		}
	}
}
