package sealed

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestNoDoorToANodeIsSuggested(t *testing.T) {
	node := cluster.Refusal{Door: cluster.Door{Address: "10.0.0.1", Port: 22}, OfNode: true}
	database := cluster.Refusal{Door: cluster.Door{Address: "10.0.5.7", Port: 5432}}

	for want, refused := range map[string][]cluster.Refusal{
		" was refused 10.0.0.1:22 (a node) by its seal": {node},
		" was refused 10.0.0.1:22 (a node), 10.0.5.7:5432 by its seal; if it needs that, an admin runs " +
			"'skep stack seal shop --address 10.0.5.7:5432'": {database, node},
	} {
		if got := describeRefusals("shop", &cluster.Seal{Since: time.Now()}, refused); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
