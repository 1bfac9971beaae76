package revision

import (
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
)

func TestChecksumsDependOnSwarmAndName(t *testing.T) {
	seen := map[string]bool{}
	for _, swarm := range []string{"one", "two"} {
		s := &compose.Stack{Secrets: []compose.Payload{{Name: "a", Data: []byte("x")}, {Name: "b", Data: []byte("x")}, {Name: "a", Data: []byte("y")}}}
		for range 2 { // the same each time
			if err := SetSums(s, swarm); err != nil {
				t.Fatal(err)
			}
			for _, p := range s.Secrets {
				seen[p.Sum] = true
			}
		}
	}
	if len(seen) != 6 {
		t.Errorf("%d sums for 6 secrets", len(seen))
	}
}
