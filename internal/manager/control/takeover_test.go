package control

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func hostIn(stack, name, host string) swarm.ServiceSpec {
	spec := webSpec(name)
	spec.Labels = map[string]string{cluster.LabelStack: stack, labels.HTTPHost: host}
	return spec
}

func TestHandoverJudgesTheFinalState(t *testing.T) {
	s := newSwarm(t)
	api, ids := s.apis["m1"], map[string]string{}
	for _, spec := range []swarm.ServiceSpec{hostIn("s", "a", "a.test"), hostIn("s", "b", "b.test"), hostIn("other", "c", "c.test")} {
		r, err := api.Services.Create(t.Context(), spec, ServiceOptions{})
		if ids[spec.Name] = r.ID; err != nil {
			t.Fatal(err)
		}
	}
	partial := hostIn("s", "a", "b.test")
	partial.Labels[labels.Middlewares] = labels.MiddlewaresPrivate + "team=x"
	for name, c := range map[string]struct {
		handover bool
		specs    []swarm.ServiceSpec
		want     string
	}{
		"swap":            {true, []swarm.ServiceSpec{hostIn("s", "a", "b.test"), hostIn("s", "b", "a.test")}, ""},
		"new service":     {true, []swarm.ServiceSpec{hostIn("s", "n", "b.test"), hostIn("s", "b", "x.test")}, ""},
		"no handover":     {false, []swarm.ServiceSpec{hostIn("s", "a", "b.test"), hostIn("s", "b", "a.test")}, "in use by service 'b'"},
		"not given up":    {true, []swarm.ServiceSpec{hostIn("s", "a", "b.test")}, "in use by service 'b'"},
		"other stack":     {true, []swarm.ServiceSpec{hostIn("s", "a", "c.test"), hostIn("other", "c", "x.test")}, "in use by service 'c'"},
		"part of a stack": {true, []swarm.ServiceSpec{partial, hostIn("s", "b", "x.test")}, "in use by service 'b'"},
	} {
		p := skepapi.Proposal{Handover: c.handover}
		for _, spec := range c.specs {
			p.Services = append(p.Services, skepapi.ProposedService{ID: ids[spec.Name], Spec: spec})
		}
		if err := api.Proposals.Check(t.Context(), p); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestLabelsThatCannotWorkAreReported(t *testing.T) {
	v := newSwarm(t).store.View()
	for container, want := range map[string]string{
		`{"swarm.cronjob.enable":"true","swarm.cronjob.schedule":"@daily"}`:                                       "move them from labels to deploy.labels",
		`{"com.centurylinklabs.watchtower.enable":"true","com.centurylinklabs.watchtower.cooldown-delay":"soon"}`: "does not follow the image of web",
	} {
		spec := webSpec("web")
		if err := json.Unmarshal([]byte(container), &spec.TaskTemplate.ContainerSpec.Labels); err != nil {
			t.Fatal(err)
		}
		if got := foreignWarnings(v, &spec); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%s: got %q, want %q", container, got, want)
		}
	}
}
