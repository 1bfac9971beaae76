package revision

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestARevisionIsSharedOnlyWithTheOwnersOfAllItContains(t *testing.T) {
	team := map[string]string{"team": ""}
	services := func(of map[string]string) []compose.Service {
		return []compose.Service{{Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Labels: of}}}}
	}
	for name, c := range map[string]struct {
		stack  compose.Stack
		shared bool
	}{
		"all have the label": {compose.Stack{Services: services(team), Configs: []compose.Payload{{Labels: team}}}, true},
		"a service lacks it": {compose.Stack{Services: services(nil)}, false},
		"a config lacks it":  {compose.Stack{Services: services(team), Configs: []compose.Payload{{}}}, false},
		"no services":        {compose.Stack{}, false},
	} {
		if got := SharedLabels(Content{Labels: team}, &c.stack); (len(got) > 0) != c.shared {
			t.Errorf("%s: the next revision has the labels %v", name, got)
		}
	}
}

func TestAContentIsStoredWholeAtAnySize(t *testing.T) {
	for size, compressed := range map[int]bool{10: false, maxStored / 3: false, maxStored * 2 / 3: true, 4 * maxStored: true} {
		text := strings.Repeat("x", size)
		c := Content{Number: 3, Stack: &compose.Stack{Name: "app"}, File: text, Texts: []compose.Text{{Content: text}}}

		spec, err := c.Spec()
		if err != nil {
			t.Fatal(err)
		}
		if len(spec.Data) > maxStored || json.Valid(spec.Data) == compressed {
			t.Errorf("two times %d bytes take %d, and should be compressed: %t", size, len(spec.Data), compressed)
		}

		got, err := Parse(swarm.Config{ID: "id", Spec: spec})
		if err != nil || got.ID != "id" || got.File != text || !slices.Equal(got.Texts, c.Texts) {
			t.Errorf("of two times %d bytes, a file of %d and %d texts are read: %v", size, len(got.File), len(got.Texts), err)
		}
	}
}

func TestAContentThatCannotFitIsRefused(t *testing.T) {
	noise := make([]byte, 2*maxStored)
	rand.Read(noise)

	c := Content{Number: 1, Stack: &compose.Stack{Name: "app"}, File: hex.EncodeToString(noise)}
	if _, err := c.Spec(); !errdefs.IsInvalidArgument(err) {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestOnlyAWholeRevisionOfItsStackIsParsed(t *testing.T) {
	for name, spoil := range map[string]func(*swarm.ConfigSpec){
		"another stack":  func(s *swarm.ConfigSpec) { s.Labels[compose.LabelStack] = "other" },
		"another number": func(s *swarm.ConfigSpec) { s.Labels[labels.StackRevision] = "2" },
		"cut short":      func(s *swarm.ConfigSpec) { s.Data = s.Data[:len(s.Data)/2] },
		"hidden":         func(s *swarm.ConfigSpec) { s.Data = nil },
	} {
		c := Content{Number: 1, Stack: &compose.Stack{Name: "app"}, File: strings.Repeat("x", 2*maxStored)}
		spec, err := c.Spec()
		if err != nil {
			t.Fatal(err)
		}

		spoil(&spec)
		if _, err := Parse(swarm.Config{Spec: spec}); err == nil {
			t.Errorf("%s: it is accepted", name)
		}
	}
}
