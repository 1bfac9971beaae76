package deploy

import (
	"context"
	"testing"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
)

// oneService is a manager whose only service has an image.
type oneService struct {
	client.APIClient
	image   string
	updates []client.ServiceUpdateOptions
}

func (m *oneService) ServiceInspect(context.Context, string, client.ServiceInspectOptions) (r client.ServiceInspectResult, _ error) {
	r.Service.Version.Index, r.Service.Spec.Name = 7, "as it is"
	r.Service.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: m.image}
	return r, nil
}

func (m *oneService) ServiceUpdate(_ context.Context, _ string, o client.ServiceUpdateOptions) (r client.ServiceUpdateResult, _ error) {
	m.updates = append(m.updates, o)
	return r, nil
}

func TestAnUnchangedServiceGetsOnlyNewCredentials(t *testing.T) {
	const image = "registry.example/web"
	login, _ := authconfig.Encode(registry.AuthConfig{Username: "u", Password: "new"})
	empty, _ := authconfig.Encode(registry.AuthConfig{})
	for name, c := range map[string]struct {
		login, live string
		job         *swarm.ReplicatedJob
		sent, fails bool
	}{
		"a login":                  {login: login, live: image + ":2", sent: true},
		"none is sent":             {live: image},
		"the client has none":      {login: empty, live: image},
		"a job would run again":    {login: login, live: image, job: &swarm.ReplicatedJob{}},
		"its registry has changed": {login: login, live: "other.example/web", fails: true},
	} {
		m, s := &oneService{image: c.live}, &compose.Service{}
		s.Spec.Mode.ReplicatedJob, s.Spec.TaskTemplate.ContainerSpec = c.job, &swarm.ContainerSpec{Image: image}
		w := Writer{API: m, logins: map[string]string{image: c.login}}
		err := w.Write(t.Context(), Step{Verb: Keep, Kind: KindService, Service: s})
		if (err != nil) != c.fails || (len(m.updates) > 0) != c.sent ||
			c.sent && (m.updates[0].Spec.Name != "as it is" || m.updates[0].Version.Index != 7 || m.updates[0].EncodedRegistryAuth != login) {
			t.Errorf("%s: updates %+v, error %v", name, m.updates, err)
		}
	}
}
