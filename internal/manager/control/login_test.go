package control

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestALoginNeedsNames(t *testing.T) {
	for _, c := range []struct {
		value, refusal string
	}{
		{"", "Example: alice,group:staff"},
		{"alice,group:", "Example: alice,group:staff"},
		{"alice,group:staff", ""},
	} {
		spec := editedSpec(withLabels("skep.http.host", "a.test", "skep.http.login", c.value))
		_, err := swarmWithObjects(t, store.Format).apis["m1"].Services.Create(t.Context(), *spec, ServiceOptions{})
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestUpdatesAndRollbacksSayWhatTheySwitchOff(t *testing.T) {
	for _, c := range []struct {
		labels []string
		says   string
	}{
		{[]string{"skep.http.host", "a.test", "skep.http.login", "alice"}, "its login is switched off"},
		{[]string{"skep.backup", "@daily", "skep.backup.command", "true"}, "its schedule of backups ends"},
	} {
		api, with, without := swarmWithObjects(t, store.Format).apis["m1"], editedSpec(withLabels(c.labels...)), editedSpec(withLabels())
		created, err := api.Services.Create(t.Context(), *with, ServiceOptions{})
		if err != nil {
			t.Fatal(err)
		}
		// The first rollback brings the labels back, and the second removes them again.
		for i, opts := range []ServiceOptions{{}, {Rollback: "previous"}, {Rollback: "previous"}} {
			got, err := api.Services.Update(t.Context(), created.ID, api.Store.View().Service(created.ID).Version, *without, opts)
			if err != nil || strings.Contains(strings.Join(got.Warnings, ""), c.says) != (i != 1) {
				t.Errorf("%v, change %d: %q, %v", c.labels, i, got.Warnings, err)
			}
		}
	}
}

func TestNoPublishedPortBypassesALogin(t *testing.T) {
	for _, c := range []struct {
		target  uint32
		sources string
		refused bool
	}{{target: 3000, refused: true}, {target: 22}, {target: 3000, sources: "10.0.0.0/8"}} {
		spec := editedSpec(withLabels("skep.http.host", "a.test", "skep.http.port", "3000", "skep.http.login", "alice"))
		spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: c.target, PublishedPort: 8123}}}
		if c.sources != "" {
			spec.Labels["skep.publish.sources"] = c.sources
		}

		_, err := swarmWithObjects(t, store.Format).apis["m1"].Services.Create(t.Context(), *spec, ServiceOptions{})
		if (err != nil) != c.refused || err != nil && !strings.Contains(err.Error(), "would bypass the login") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
