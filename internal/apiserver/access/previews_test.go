package access

import (
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

const cart = "blog-cart-fa320e"

func inStack(name string) map[string]string { return map[string]string{cluster.LabelStack: name} }

// previewGuard returns a guard of the sealed stack blog with the preview cart, and a function that ends the preview.
func previewGuard() (g *Guard, end func()) {
	seals := cluster.Seals{"blog": {}, cart: {}, "blog-own-abcdef": {}, "blog-eu-x-123456": {}}
	previews := cluster.Previews{Of: map[string]string{cart: "blog", "blog-eu-x-123456": "blog-eu"}}
	g = &Guard{Seals: func() cluster.Seals { return seals }, Previews: func() cluster.Previews { return previews }}
	return g, func() { delete(seals, cart); delete(previews.Of, cart) }
}

func TestAStacksClientHasItsPreviews(t *testing.T) {
	g, _ := previewGuard()
	id := g.Begin(&Identity{ClientRights: cluster.ClientRights{Role: operate, Stacks: []string{"blog"}}}, "").id
	if !id.Sealed() || !slices.Equal(id.Stacks, []string{"blog", cart}) {
		t.Errorf("the client: %+v", id)
	}
	if got, err := id.Claim(nil); got[cluster.LabelStack] != "blog" {
		t.Errorf("an object without labels gets %v, %v", got, err)
	}
	if a := id.author(inStack("blog")).Label(); strings.Contains(a, cart) {
		t.Errorf("the author in production: %s", a)
	}
	if a := id.author(inStack(cart)); !a.HasStack(cart) || !a.Previews[cart] {
		t.Errorf("the author in the preview: %+v", a)
	}
}

func TestAClientStaysConfinedAfterItsPreview(t *testing.T) {
	const create = "POST /containers/create"
	for _, stacks := range [][]string{{"blog"}, {"blog", cart}, {cart}} {
		g, end := previewGuard()
		id := &Identity{ClientRights: g.Seals().Mark(cluster.ClientRights{Role: operate, Stacks: stacks})}
		end()
		r := g.Begin(id, create)
		if r.Authorize(httptest.NewRequest("POST", "/", nil)) == nil || !r.id.Sealed() || r.id.Role.Includes(read) && r.id.Owns(inStack(cart)) {
			t.Errorf("the client of %q: %+v", stacks, r.id)
		}
	}
}
