//go:build root

package upgrades

import (
	"path/filepath"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func historyOf(f *fleet.Fleet, stack string) cluster.History {
	f.T.Helper()
	var h skepapi.History
	if err := f.Call("m1", "GET", "/skep/stacks/"+stack+"/revisions", nil, &h); err != nil {
		f.T.Fatal(err)
	}

	return h.Revisions
}

// rememberRevisions records the revisions of all stacks, and returns a check that their histories have them after the
// upgrade.
func rememberRevisions(f *fleet.Fleet) (check func()) {
	configs := apiclient.List[swarm.Config](f, "m1", "/configs")

	return func() {
		for _, c := range configs {
			number, err := strconv.Atoi(c.Spec.Labels[labels.StackRevision])
			if err != nil {
				continue // it is another config
			}

			r := historyOf(f, c.Spec.Labels[cluster.LabelStack]).Get(number)
			served := c.Spec.Labels["skep.stack.outcome"] == ""
			if r.ConfigID != c.ID || !r.Applied || !r.Phase.Ended() || served && r.Phase != cluster.Served {
				f.T.Errorf("the config %s with the labels %v has become the revision %+v", c.Spec.Name, c.Spec.Labels, r)
			}
		}
	}
}

// checkContents checks that the services of each revision get the environment that they had before the upgrade. None of
// their values has been changed.
func checkContents(f *fleet.Fleet, before, after store.View) {
	parse := func(c *cluster.Config) (revision.Content, error) {
		return revision.Parse(swarm.Config{Spec: *c.Spec})
	}

	for _, old := range store.Configs.List(before) {
		was, err := parse(old)
		if err != nil {
			continue // it is another config
		}

		is, err := parse(store.Configs.Get(after, old.ID))
		if err != nil || (is.File == "") != (was.File == "") {
			f.T.Fatalf("%s has become %+v: %v", old.Spec.Name, is, err)
		}

		bound := revision.Bind(is.Stack, store.Stacks.Get(after, is.Stack.Name).Running, &revision.State{})
		for i, s := range bound.Services {
			got, want := s.Spec.TaskTemplate.ContainerSpec.Env, was.Stack.Services[i].Spec.TaskTemplate.ContainerSpec.Env
			if !slices.Equal(got, want) {
				f.T.Errorf("in %s, %s had %q and has %q", old.Spec.Name, s.Name, want, got)
			}
		}
	}
}

// checkNextRevisions deploys the stack of testdata/stored/all.sh unchanged and then changed, and returns to the revision of
// the release. None of that may replace a task.
func checkNextRevisions(f *fleet.Fleet, dir string) {
	old, tasks := historyOf(f, "stack").Live(), f.Running("m1", "stack_one", 1)
	if old.Number == 0 {
		f.T.Fatal("the stack has no history")
	}
	keepsTasks := func(what string) {
		if now := f.Running("m1", "stack_one", 1); !sameTasks(now, tasks) {
			f.T.Fatalf("after %s, the tasks %v have become %v", what, tasks, now)
		}
	}

	kind := f.Do("m1", "service inspect stack_one --format {{.Spec.Labels.kind}}")
	deploy := "stack deploy --quiet -c " + filepath.Join(dir, "stack.yaml")
	f.Do("m2", deploy+" stack")
	keepsTasks("an unchanged deploy")

	f.Do("m2", deploy+" -c "+f.File("services: {one: {deploy: {labels: {kind: changed}}}}\n")+" stack")
	checkLabel(f, "stack_one", "kind", "changed")
	if r := historyOf(f, "stack").Live(); r.Number <= old.Number {
		f.T.Errorf("revision %d follows revision %d", r.Number, old.Number)
	}

	f.Do("m2", "stack rollback --quiet stack "+strconv.Itoa(old.Number))
	checkLabel(f, "stack_one", "kind", kind)
	if r := historyOf(f, "stack").Live(); r.ConfigID != old.ConfigID || !r.Phase.Serves() {
		f.T.Errorf("the rollback to %+v has made %+v", old, r)
	}
	keepsTasks("a rollback of a label")
}
