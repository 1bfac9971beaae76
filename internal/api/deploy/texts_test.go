package deploy

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
)

func TestALargeRevisionLosesItsTextsBeforeItsFile(t *testing.T) {
	for size, want := range map[int]int{10: 1, maxRevision * 2 / 3: 0} {
		text := strings.Repeat("x", size)
		spec, err := RevisionSpec(&Revision{Stack: &compose.Stack{}, File: text, Texts: []compose.Text{{Content: text}}})
		var stored Revision
		if err != nil || json.Unmarshal(spec.Data, &stored) != nil || stored.File != text || len(stored.Texts) != want {
			t.Errorf("of two times %d bytes, a file of %d and %d texts are stored: %v", size, len(stored.File), len(stored.Texts), err)
		}
	}
}

func TestTheTextsOfALimitedClientDoNotPassForAnAdmins(t *testing.T) {
	p := Plan{Revision: &Revision{}}
	p.KeepSource("resolved", []compose.Text{{Content: "written"}}, "")
	if p.Distrust(&State{}); p.Revision.Texts != nil {
		t.Errorf("the new revision has the texts %v", p.Revision.Texts)
	}
}
