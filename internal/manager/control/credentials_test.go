package control

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestStoredCredentialsStayWithTheirRegistry(t *testing.T) {
	author := (&cluster.Author{Name: "shop", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate}}).Label()
	spec := func(author, image string) *swarm.ServiceSpec {
		return &swarm.ServiceSpec{
			Annotations:  swarm.Annotations{Labels: map[string]string{labels.Author: author}},
			TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}},
		}
	}
	s := &cluster.Service{Spec: spec("admin", "a.test/app:1"), RegistryAuth: "for a", Previous: spec("admin", "b.test/app"), PreviousAuth: "for b"}
	for i, c := range []struct {
		spec       *swarm.ServiceSpec
		from, want string
	}{
		{spec(author, "a.test/other:2"), "", "for a"},
		{spec(author, "b.test/app"), "previous-spec", "for b"},
		{spec("admin", "c.test/app"), "", "for a"},
		{spec(author, "c.test/app"), "", ""},
		{spec(author, "a.test/app"), "previous-spec", ""},
		{spec("admin", "a.test/app:1"), "previous-spec", ""},
	} {
		if got := inheritedAuth(s, c.spec, c.from); got != c.want {
			t.Errorf("case %d: %q, want %q", i, got, c.want)
		}
	}
}
