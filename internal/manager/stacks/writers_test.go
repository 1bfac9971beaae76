package stacks

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestVariablesOfOtherLimitedClientsAreForeign(t *testing.T) {
	s := &cluster.Stack{Values: cluster.StackValues{Variables: map[string]string{"GENERATED": "without a writer"}}}
	rights := map[string]*cluster.ClientRights{"dev": {}, "ci": {}}
	set := func(client, name string, site *cluster.StackSite) {
		change := skepapi.ValuesChange{Variables: map[string]*string{name: new("1")}, Site: site}
		s.Values, _ = applyChange(s.Values, cluster.StackCall[skepapi.ValuesChange]{Rights: rights[client], Client: client, Body: change})
	}
	check := func(client, want string) {
		t.Helper()
		foreign := foreignVariables(s.Values, s.Seal != nil, cluster.StackCall[skepapi.ValuesQuery]{Rights: rights[client], Client: client})
		if got := strings.Join(slices.Sorted(maps.Keys(foreign)), " "); got != want {
			t.Errorf("for %q: got %q, want %q", client, got, want)
		}
	}
	check(admin, "")
	s.Seal = &cluster.Seal{}
	set("dev", "DEV", &cluster.StackSite{HostName: "a.test"})
	set(admin, "ADMIN", nil)
	check(admin, "DEV GENERATED SKEP_HOST")
	check("dev", "")
	check("ci", "DEV SKEP_HOST")
	set(admin, "DEV", &cluster.StackSite{HostName: "a.test"})
	check(admin, "GENERATED")
	set("dev", "DEV", nil) // the same value
	check(admin, "GENERATED")
	s.Values.Site.HostName = "preview.test"
	check(admin, "GENERATED SKEP_HOST")
}
