package skepapi

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestOnlyAnIntendedChangeFreesAClient(t *testing.T) {
	seals := cluster.Seals{"shop": {}, "bank": {}}
	stacks := func(names string) RightsLists { return RightsLists{Stacks: strings.Fields(names)} }

	for name, c := range map[string]struct {
		stacks   string // wiki has lost its seal
		change   RightsChange
		confined bool
		refusal  string
	}{
		"another role":               {"wiki", RightsChange{Role: cluster.RoleAdmin}, true, ""},
		"a sealed stack":             {"wiki", RightsChange{Add: stacks("bank")}, true, ""},
		"the same stack again":       {"wiki", RightsChange{Add: stacks("wiki")}, true, ""},
		"without its sealed stack":   {"wiki shop", RightsChange{Remove: stacks("shop")}, true, ""},
		"an open stack":              {"wiki", RightsChange{Add: stacks("blog")}, true, "--stack-rm wiki"},
		"a label":                    {"wiki", RightsChange{Add: RightsLists{Labels: []string{"a=b"}}}, true, "--unconfine"},
		"an open stack in its place": {"wiki", RightsChange{Add: stacks("blog"), Remove: stacks("wiki")}, false, ""},
		"the whole swarm":            {"wiki", RightsChange{WholeSwarm: true}, false, ""},
		"unconfine":                  {"wiki", RightsChange{Unconfine: true}, false, ""},
		"unconfine in a seal":        {"shop", RightsChange{Unconfine: true}, true, "stack unseal shop"},
	} {
		old := cluster.ClientRights{Role: cluster.RoleOperate, Stacks: strings.Fields(c.stacks), Confined: true}
		got, err := c.change.Apply(old, seals)

		refusedAsWanted := err == nil && c.refusal == "" || err != nil && c.refusal != "" && strings.Contains(err.Error(), c.refusal)
		if !refusedAsWanted || got.Confined != c.confined {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
}
