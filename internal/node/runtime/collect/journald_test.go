package collect

import (
	"strings"
	"testing"
)

// TestJournalFieldNames: the journal drops fields with invalid names.
func TestJournalFieldNames(t *testing.T) {
	for name, want := range map[string]string{
		"com.example.tier": "COM_EXAMPLE_TIER", "__x": "X", "2nd": "X_2ND", "_": "", strings.Repeat("a", 70): strings.Repeat("A", 64),
	} {
		if got := fieldName(name); got != want {
			t.Errorf("%s becomes %q, want %q", name, got, want)
		}
	}
}
