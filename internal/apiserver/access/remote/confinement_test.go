package remote

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestOneGroupDoesNotFreeTheStackOfAnother(t *testing.T) {
	grant := func(stack string, confined bool) *cluster.Grant {
		return &cluster.Grant{ClientRights: cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{stack}, Confined: confined}}
	}
	seals := cluster.Seals{"shop": {}}
	wiki, shop, blog := grant("wiki", true), grant("shop", true), grant("blog", false)

	if stacks, confined := stacksOf(seals, []*cluster.Grant{wiki, shop, blog}); confined || !slices.Equal(stacks, []string{"blog", "shop"}) {
		t.Errorf("with a grant that is not confined: %q, confined: %t", stacks, confined)
	}
	if stacks, confined := stacksOf(seals, []*cluster.Grant{wiki}); !confined || len(stacks) == 0 {
		t.Errorf("with only a stack that has lost its seal: %q, confined: %t", stacks, confined)
	}
}
