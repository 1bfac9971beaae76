package access

import (
	"reflect"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestClaim(t *testing.T) {
	limited := func(stacks, labels []string) *Identity {
		return &Identity{Name: "ci", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate, Stacks: stacks, Labels: labels}}
	}
	for _, c := range []struct {
		id   *Identity
		has  map[string]string
		want map[string]string // nil: refused
	}{
		{limited(nil, nil), map[string]string{"a": "b"}, map[string]string{"a": "b"}},
		{limited([]string{"shop"}, nil), nil, map[string]string{cluster.LabelStack: "shop"}},
		{limited([]string{"shop"}, nil), map[string]string{cluster.LabelStack: "bank"}, nil},
		{limited([]string{"shop", "bank"}, nil), map[string]string{cluster.LabelStack: "bank"}, map[string]string{cluster.LabelStack: "bank"}},
		{limited([]string{"shop", "bank"}, nil), nil, nil},
		{limited(nil, []string{"team=red"}), map[string]string{"a": "b"}, map[string]string{"a": "b", "team": "red"}},
		{limited(nil, []string{"team=red"}), map[string]string{"team": "blue"}, nil},
	} {
		got, err := c.id.Claim(c.has)
		if (err != nil) != (c.want == nil) || err == nil && !reflect.DeepEqual(got, c.want) {
			t.Errorf("%v for %v %v: %v, %v", c.has, c.id.Stacks, c.id.Labels, got, err)
		}
	}
}
