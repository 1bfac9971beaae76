package architecture

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// The files with the steps of a revision get all that they know as facts, which is what makes their tables complete.
func TestTheStateMachineOfRevisionsIsPure(t *testing.T) {
	t.Chdir(root)
	files, err := filepath.Glob("internal/manager/stacks/revisions/*.go")
	if err != nil {
		t.Fatal(err)
	}

	checked := 0
	for _, file := range files {
		src, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Contains(src, []byte("s *step")) {
			continue
		}

		checked++
		for _, word := range []string{"context.", "time.Now(", "time.Since(", "ident.New(", "*driver"} {
			if bytes.Contains(src, []byte(word)) {
				t.Errorf("%s has %q: let the driver gather a fact, or carry out an operation", file, word)
			}
		}
	}

	if checked == 0 {
		t.Error("no file has a step")
	}
}
