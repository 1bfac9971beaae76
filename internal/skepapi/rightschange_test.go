package skepapi

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestChangesOfRights(t *testing.T) {
	type lists = RightsLists
	list := strings.Fields
	const before = "{operate [shop lab] [team=red] [/srv] [shop.example] [] false map[]}"
	for _, c := range []struct {
		change RightsChange
		want   string // the rights, or a part of the error
	}{
		{RightsChange{Role: cluster.RoleRead}, "{read [shop lab] [team=red] [/srv] [shop.example] [] false map[]}"},
		{RightsChange{Add: lists{Stacks: list("shop")}}, before},
		{RightsChange{Add: lists{list("a a"), list("b=c"), list("/d"), list("*.e"), list("a/b")}}, "{operate [shop lab a] [team=red b=c] [/srv /d] [shop.example *.e] [a/b] false map[]}"},
		{RightsChange{Remove: lists{Stacks: list("shop lab"), HostPaths: list("/srv")}}, "{operate [] [team=red] [] [shop.example] [] false map[]}"},
		{RightsChange{Add: lists{Stacks: list("a"), HostNames: list("b")}, Remove: lists{list("shop lab"), list("team=red"), nil, list("shop.example"), nil}}, "{operate [a] [] [/srv] [b] [] false map[]}"},
		{RightsChange{Remove: lists{Stacks: list("shop lab"), Labels: list("team=red")}}, "add --whole-swarm"},
		{RightsChange{Remove: lists{Stacks: list("shop lab"), Labels: list("team=red")}, AnyHostName: true}, "add --whole-swarm"},
		{RightsChange{Remove: lists{HostNames: list("shop.example")}, WholeSwarm: true}, "add --any-host-name"},
		{RightsChange{Remove: lists{Stacks: list("shop")}, WholeSwarm: true}, "{operate [] [] [/srv] [shop.example] [] false map[]}"},
		{RightsChange{AnyHostName: true}, "{operate [shop lab] [team=red] [/srv] [] [] false map[]}"},
		{RightsChange{Add: lists{Stacks: list("a")}, WholeSwarm: true}, "conflicts"},
		{RightsChange{Add: lists{HostNames: list("a")}, AnyHostName: true}, "conflicts"},
		{RightsChange{Add: lists{Stacks: list("lab")}, Remove: lists{Stacks: list("lab")}}, "both have"},
		{RightsChange{Remove: lists{Stacks: list("shpo")}}, `--stack-rm: the access does not have "shpo"`},
		{RightsChange{Role: "root"}, "unknown role"},
		{RightsChange{Add: lists{HostPaths: list("/")}}, "invalid path"},
		{RightsChange{Add: lists{Stacks: slices.Repeat(list("a"), 101)}}, "at most 100"},
		{RightsChange{}, "nothing to change"},
	} {
		old := cluster.ClientRights{
			Role: cluster.RoleOperate, Stacks: list("shop lab"), Labels: list("team=red"), HostPaths: list("/srv"),
			HostNames: list("shop.example"),
		}
		r, err := c.change.Apply(old, nil)
		got := fmt.Sprint(r)
		if errdefs.IsInvalidArgument(err) {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || (err == nil) != strings.HasPrefix(c.want, "{") || fmt.Sprint(old) != before {
			t.Errorf("%.100s: %s, want %s; the old rights are now %v", c.change, got, c.want, old)
		}
	}
}
