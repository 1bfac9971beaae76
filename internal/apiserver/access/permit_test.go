package access

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestLimitedClientsAreToldOfUnknownLabels(t *testing.T) {
	id := &Identity{Name: "ci", ClientRights: cluster.ClientRights{Role: operate, Stacks: []string{"shop"}}}
	permit := func(body any) error {
		return new(Guard).Begin(id, "POST /new").Permit(httptest.NewRequest("POST", "/new", nil), body)
	}
	typo := swarm.Annotations{Name: "shop_a", Labels: map[string]string{"skep.htp.host": "a.test"}}
	for on, body := range map[labels.Noun]any{
		labels.Secret:    &swarm.SecretSpec{Annotations: typo},
		labels.Config:    &swarm.ConfigSpec{Annotations: typo},
		labels.Network:   &network.CreateRequest{Labels: typo.Labels},
		labels.Volume:    &volume.CreateRequest{Labels: typo.Labels},
		labels.Service:   &swarm.ServiceSpec{Annotations: typo},
		labels.Task:      &swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Labels: typo.Labels}}},
		labels.Container: &container.CreateRequest{Config: &container.Config{Labels: typo.Labels}},
	} {
		want := labels.Check(on, typo.Labels, nil)
		if err := permit(body); !errdefs.IsInvalidArgument(err) || err.Error() != want.Error() {
			t.Errorf("%s: got %v, want %v", on, err, want)
		}
	}
	certificate := &swarm.SecretSpec{Annotations: swarm.Annotations{Labels: map[string]string{"skep.gateway.certificate": "true"}}}
	if err := permit(certificate); !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "needs the role admin") {
		t.Errorf("a label of admins: %v", err)
	}
}
