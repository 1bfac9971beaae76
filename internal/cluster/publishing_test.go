package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestPublishingOf(t *testing.T) {
	for _, c := range []struct{ at, from, want string }{
		{"127.0.0.1:8080, 192.0.2.7", "", "[127.0.0.1][192.0.2.7][]"},
		{"[fd00::7]:8080,192.0.2.7:8080,[::ffff:192.0.2.8]:53/UDP", "", "[fd00::7 192.0.2.7][192.0.2.8][]"},
		{"", "10.1.2.3,10.0.0.0/8,fd00::1/8,10.9.0.0/16", "[][][10.0.0.0/8 fd00::/8]"},
		{"192.0.2.7:8080/udp", "", "[][][]"}, // the other port
		{"0.0.0.0:80", "", "refused"},
		{"[::1]:80", "", "refused"},
		{"fe80::1%eth0", "", "refused"},
		{"192.0.2.7/tcp", "", "refused"},
		{"192.0.2.7:0", "", "refused"},
		{"192.0.2.7:80/icmp", "", "refused"},
		{"192.0.2.7,", "", "refused"},
		{"", "10.0.0.0/33", "refused"},
		{"", strings.Repeat("10.0.0.1,", 64) + "10.0.0.1", "refused"},
	} {
		set := map[string]string{}
		if c.at != "" {
			set[labels.PublishAddress] = c.at
		}
		if c.from != "" {
			set[labels.PublishSources] = c.from
		}
		p, err := PublishingOf(set)
		got := "refused"
		if err == nil {
			got = fmt.Sprint(p.Where(swarm.PortConfig{Protocol: "tcp", PublishedPort: 8080}), p.Where(swarm.PortConfig{Protocol: "udp", PublishedPort: 53}), p.From())
			got = strings.ReplaceAll(got, "] [", "][")
		}
		if got != c.want {
			t.Errorf("%+v: %s (%v)", c, got, err)
		}
	}
	for float, want := range map[string]string{
		"192.0.2.50, fd00::50/64": "[192.0.2.50/32 fd00::50/64] [192.0.2.50 fd00::50]", "192.0.2.50:80": "", "fe80::1": "", "fd00::1%eth0": "", "127.0.0.1": "", "192.0.2.50/0": "",
	} {
		got := ""
		if p, err := PublishingOf(map[string]string{labels.PublishFloat: float}); err == nil {
			got = fmt.Sprint(p.Floats, p.Where(swarm.PortConfig{PublishedPort: 80}))
		}
		if got != want {
			t.Errorf("%s: %q, want %q", float, got, want)
		}
	}
	if p, err := PublishingOf(map[string]string{"skep.publish": "x"}); p != nil || err != nil || p.Where(swarm.PortConfig{}) != nil || p.From() != nil {
		t.Errorf("without a label: %v, %v", p, err)
	}
}
