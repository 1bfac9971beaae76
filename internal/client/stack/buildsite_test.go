package stack

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
)

func TestAnImageIsBuiltOnThePlatformOfItsTasks(t *testing.T) {
	var nodes []swarm.Node
	for _, line := range []string{"m manager x86_64 ready", "down worker aarch64 down", "pi worker aarch64 ready", "w worker x86_64 ready"} {
		f := strings.Fields(line)
		nodes = append(nodes, swarm.Node{
			ID: f[0], Spec: swarm.NodeSpec{Role: swarm.NodeRole(f[1])}, Status: swarm.NodeStatus{State: swarm.NodeState(f[3])},
			Description: swarm.NodeDescription{Hostname: f[0], Platform: swarm.Platform{OS: "linux", Architecture: f[2]}},
		})
	}
	for _, c := range []struct{ constraint, platform, named, want string }{
		{"", "", "", "{ m amd64 [down pi]}"},
		{"node.platform.arch==aarch64", "", "", "{pi pi arm64 []}"},
		{"", "linux/arm64/v8", "", "{pi pi arm64 []}"},
		{"node.hostname==down", "", "", "{pi pi arm64 []}"},
		{"node.hostname==none", "", "", "{ m amd64 []}"},
		{"node.role==manager", "", "w", "{w w amd64 []}"},
		{"node.role==manager", "", "pi", "--build-node: pi is not"},
		{"", "linux/riscv64", "", "no node that is up has"},
	} {
		s := &compose.Service{Build: &compose.Build{Platforms: strings.Fields(c.platform)}}
		s.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: strings.Fields(c.constraint)}
		if site, err := chooseSite(s, nodes, "m", c.named); !strings.Contains(fmt.Sprint(site, err), c.want) {
			t.Errorf("%+v: got %v, %v", c, site, err)
		}
	}
}

func TestALimitedClientCannotSupplyTheImageOfASource(t *testing.T) {
	content := func(author, image string) revision.Content {
		s := compose.Service{Source: "sum"}
		s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: image}
		return revision.Content{Author: author, Stack: &compose.Stack{Services: []compose.Service{s}}}
	}
	have := revision.State{Contents: []revision.Content{content("", "old"), content("", "built"), content("ci", "claimed")}}
	if got := builtFrom(&have, &compose.Service{Source: "sum"}, false); got != "built" {
		t.Errorf("got the image %q", got)
	}
}
