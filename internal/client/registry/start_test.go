package registry

import (
	"testing"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// TestManagersAcceptTheRegistrySecret exists because managers refuse unknown labels that begin with
// "skep.".
func TestManagersAcceptTheRegistrySecret(t *testing.T) {
	spec := accessSpec([]string{"localhost:5000", "m1:5000"}, []byte("nodes"), []byte("ca"))
	if err := labels.Check(labels.Secret, spec.Labels, nil); err != nil {
		t.Error(err)
	}
}
