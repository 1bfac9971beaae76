package volumes

import (
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestAVolumeThatCrossesASealChangesItsOwner(t *testing.T) {
	for _, c := range []struct{ from, name, want string }{
		{"shop", "shop_old", "shop"}, {"shop", "staging_db", ""}, {"blog", "shop_db", "shop"}, {"blog", "staging_db", "blog"},
	} {
		got := labelsAcrossSeals(cluster.Seals{"shop": {}}, c.name, map[string]string{cluster.LabelStack: c.from})
		if got[cluster.LabelStack] != c.want {
			t.Errorf("a volume of %s as %s has the labels %v, want the stack %q", c.from, c.name, got, c.want)
		}
	}
}
