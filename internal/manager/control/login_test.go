package control

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/manager/store"
)

func TestALoginNeedsManagersThatKnowIt(t *testing.T) {
	for _, c := range []struct {
		format         uint32
		value, refusal string
	}{
		{store.FormatThird, "alice", "newer skep on every manager"},
		{store.Format, "", "Example: alice,group:staff"},
		{store.Format, "alice,group:", "Example: alice,group:staff"},
		{store.Format, "alice,group:staff", ""},
	} {
		spec := editedSpec(withLabels("skep.http.host", "a.test", "skep.http.login", c.value))
		_, err := swarmWithObjects(t, c.format).apis["m1"].Services.Create(t.Context(), *spec, ServiceOptions{})
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
