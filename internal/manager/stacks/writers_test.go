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
	s := &cluster.Stack{Values: cluster.StackValues{Variables: map[string]string{"OLD": "from 1.2"}}}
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
	check(admin, "DEV OLD SKEP_HOST")
	check("dev", "")
	check("ci", "DEV SKEP_HOST")
	set(admin, "DEV", &cluster.StackSite{HostName: "a.test"})
	check(admin, "OLD")
	set("dev", "DEV", nil) // the same value
	check(admin, "OLD")
	s.Values.Variables["ADMIN"] = "changed through a leader of 1.2"
	check(admin, "ADMIN OLD")
	s.Seal = nil
	setMissingWriters(s, cluster.UnknownWriter)
	check(admin, "ADMIN OLD")
}
