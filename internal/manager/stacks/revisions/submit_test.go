package revisions

import (
	"testing"
	"time"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestAnUnchangedServiceGetsOnlyNewCredentials(t *testing.T) {
	const image = "registry.example/web"
	login, _ := authconfig.Encode(registry.AuthConfig{Username: "u", Password: "new"})
	empty, _ := authconfig.Encode(registry.AuthConfig{})
	specOf := func(image string) *swarm.ServiceSpec {
		return &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "shop_web"}, TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}}}
	}

	for name, c := range map[string]struct{ login, live, want string }{
		"a login":                  {login, image + ":2", login},
		"none is sent":             {"", image, "old"},
		"the client has none":      {empty, image, "old"},
		"its registry has changed": {login, "other.example/web", "old"},
	} {
		s := volumetest.New(t)
		s.Write(store.Services.Create(&cluster.Service{ID: "web", Spec: specOf(c.live), RegistryAuth: "old"}))
		before := s.View().Service("web")

		keep := plan.Step{Verb: skepapi.Keep, Kind: skepapi.KindService, ID: "web", Service: &compose.Service{Spec: *specOf(image)}}
		d := &Draft{plan: &plan.Plan{Steps: []plan.Step{keep}}}
		d.Body.RegistryAuth = map[string]string{image: c.login}
		l := NewLedger(time.Now(), s.View(), "shop")
		d.renewLogins(l)
		s.Write(l.Changes()...)

		after := s.View().Service("web")
		sameSpec := after.SpecVersion == before.SpecVersion && store.Equal(after.Spec, specOf(c.live))
		if after.RegistryAuth != c.want || !sameSpec {
			t.Errorf("%s: the service has the login %q, and version %d of its spec", name, after.RegistryAuth, after.SpecVersion)
		}
	}
}

func TestTheLastGoodRevisionOutlastsFailedOnes(t *testing.T) {
	s := volumetest.New(t)
	for i := range cluster.MaxRevisions + 5 {
		l := NewLedger(time.Now(), s.View(), "shop")
		d := &Draft{Content: &revision.Content{Stack: &compose.Stack{Name: "shop"}}}
		r, err := d.addTo(l)
		if err != nil {
			t.Fatal(err)
		}

		r.Applied = true
		if i == 0 {
			r.Enter(cluster.Served, l.Now)
		} else {
			r.Fail(cluster.Failure{Code: cluster.FailedStart}, l.Now)
		}
		s.Write(l.Changes()...)
	}

	history, contents := store.History(s.View(), "shop"), contentConfigs(s.View(), "shop")
	if len(history) != cluster.MaxRevisions || len(contents) != cluster.MaxContents {
		t.Errorf("%d revisions and %d contents are kept", len(history), len(contents))
	}
	if history[0].Number != 1 || contents[0].ID != history[0].ConfigID {
		t.Errorf("the oldest revision is %d, and the oldest content %s", history[0].Number, contents[0].Spec.Name)
	}
}

func TestWhichRisksHoldARevision(t *testing.T) {
	commit := cluster.Revision{Cause: cluster.ByCommit, Build: &cluster.Build{}}
	for name, c := range map[string]struct {
		revision       cluster.Revision
		code           cluster.RiskCode
		preview, holds bool
	}{
		"data, by hand":         {revision: cluster.Revision{Cause: cluster.ByHand}, code: cluster.DataSwapped, holds: true},
		"a host name, by hand":  {revision: cluster.Revision{Cause: cluster.ByHand}, code: cluster.HostNameRemoved},
		"a host name, from git": {revision: commit, code: cluster.HostNameRemoved, holds: true},
		"data, in a preview":    {revision: commit, code: cluster.DataSwapped, preview: true},
		"data, in a rollback":   {revision: cluster.Revision{Cause: cluster.ByRollback}, code: cluster.DataUnmounted},
	} {
		l := &Ledger{Stack: &cluster.Stack{}}
		if c.preview {
			l.Stack.Preview = &cluster.StackPreview{}
		}

		if got := l.holds(&c.revision, cluster.Risk{Code: c.code}); got != c.holds {
			t.Errorf("%s: it is held: %t", name, got)
		}
	}
}
