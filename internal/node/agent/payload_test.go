package agent

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// TestPayloadTemplates: Docker's placeholders are expanded for the task in a secret or config that was created
// with --template-driver.
func TestPayloadTemplates(t *testing.T) {
	golang := &swarm.Driver{Name: "golang"}
	a := &Agent{
		cfg: Config{Describe: func() swarm.NodeDescription { return *here }},
		secrets: map[string]*cluster.Secret{
			"s1": {ID: "s1", Spec: &swarm.SecretSpec{Data: []byte("hunter2")}},
			"s2": {ID: "s2", Spec: &swarm.SecretSpec{Data: []byte(`{{secret "pw"}}@{{.Node.Hostname}}`), Templating: golang}},
		},
		configs: map[string]*cluster.Config{
			"c1": {ID: "c1", Spec: &swarm.ConfigSpec{Data: []byte("{{plain}}")}},
			"c2": {ID: "c2", Spec: &swarm.ConfigSpec{Data: []byte(`{{.Service.Name}} {{env "TIER"}}{{env "NONE"}} {{config "plain"}}`), Templating: golang}},
		},
	}
	task := wanted(func(w *nodeapi.WantedTask) {
		cs := w.Spec.ContainerSpec
		cs.Env = []string{"TIER={{.Service.Labels.tier}}"}
		cs.Secrets = []*swarm.SecretReference{
			{SecretID: "s1", SecretName: "s1", File: &swarm.SecretReferenceFileTarget{Name: "pw"}},
			{SecretID: "s2", SecretName: "s2", File: &swarm.SecretReferenceFileTarget{Name: "url"}},
		}
		cs.Configs = []*swarm.ConfigReference{
			{ConfigID: "c1", ConfigName: "c1", File: &swarm.ConfigReferenceFileTarget{Name: "plain"}},
			{ConfigID: "c2", ConfigName: "c2", File: &swarm.ConfigReferenceFileTarget{Name: "filled"}},
		}
	})
	all, err := a.payloadsOf(task, nil)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range all {
		got = append(got, f.target+"="+string(f.data))
	}
	want := "/run/secrets/pw=hunter2\n/run/secrets/url=hunter2@worker1\n/plain={{plain}}\n/filled=web front {{plain}}"
	if strings.Join(got, "\n") != want {
		t.Errorf("%q", got)
	}
	a.configs["c2"].Spec.Data = []byte(`{{config "other"}}`)
	if _, err := a.payloadsOf(task, nil); err == nil || !strings.Contains(err.Error(), "failed to expand templated config c2") || !strings.Contains(err.Error(), "config target other not found") {
		t.Error(err)
	}
}
