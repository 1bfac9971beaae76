package reader

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/testenv"
)

// referring has variables in each kind of place, and in each of Compose's forms.
var referring = map[string]string{
	"c.yml": `
x-common: &common {SHARED: "$A$B"}
services:
  web:
    image: web:${TAG:-1}
    entrypoint: [run, "--token=${B}"]
    command: serve --name ${C} $$HOME
    environment: {<<: *common, URL: "db://${A:?}@db/${D:-app}", VERSION: "${TAG:-1}", FLAG: "${E:+on}"}
    healthcheck: {test: "check ${D-none}"}
    labels: {key: "${A}"}
    deploy: {labels: {key: "<${D:-app}>"}}
  worker: {image: worker, env_file: [.env, more.env], environment: {A: own}}`,
	".env":     "B=local\nC=local\n",
	"more.env": "COPY=\"copy of ${D:-nothing}\"\n",
}

func TestBoundValuesGiveWhatTheFilesWould(t *testing.T) {
	values := []string{"plain", "two words", `"quoted"`, "$A", "${B}", "{{", "a=b", `\`, "é\n", "app", ".*"}

	read := func(variables map[string]string) *compose.Stack {
		stack, _, err := load(t, referring, func(src *compose.Source) { src.Environ, src.Stored.Variables = nil, variables })
		if err != nil {
			t.Fatal(variables, err)
		}
		return revision.WithReferences(stack)
	}
	specs := func(stored *compose.Stack, variables map[string]string) (all []map[string]string) {
		for _, s := range revision.Bind(stored, cluster.BoundValues{Variables: variables}, &revision.State{}).Services {
			delete(s.Spec.Labels, labels.StackReferences)
			all = append(all, specdiff.Fields(s.Spec, nil))
		}
		return all
	}

	for _, seed := range testenv.Seeds(t, 25) {
		random := rand.New(rand.NewPCG(seed, 0))
		before := map[string]string{"A": "first"}
		for _, name := range []string{"A", "B", "D", "E"} {
			if random.IntN(2) == 0 {
				before[name] = values[random.IntN(len(values))]
			}
		}

		stored, after := read(before), maps.Clone(before)
		usage := revision.UsageOf(stored)
		for _, name := range []string{"A", "B", "C", "D", "E", "NEW"} {
			if value := values[random.IntN(len(values))]; usage.CanBind(name, value) {
				after[name] = value
			}
		}

		if fixed := slices.Sorted(maps.Keys(stored.Fixed)); !slices.Equal(fixed, []string{"E", "TAG"}) {
			t.Errorf("seed %d: with %q, these are fixed: %v", seed, before, fixed)
		}
		equal(t, fmt.Sprintf("seed %d: from %q to %q", seed, before, after), specs(stored, after), specs(read(after), after))
	}
}
