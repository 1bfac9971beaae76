package filelist

import (
	"strings"
	"testing"
)

func FuzzEntries(f *testing.F) {
	f.Add([]byte("\x07files/a\x00" + strings.Repeat("s", len(Sum{}))))
	f.Fuzz(func(t *testing.T, raw []byte) {
		entries, err := ParseEntries(raw)
		if err != nil {
			return
		}

		list := Merge([][]Entry{entries}, 1)
		if got := list.DifferingParts("", list.Describe("")); len(got) > 0 {
			t.Errorf("a list differs from itself in %q", got)
		}
	})
}

func TestARequestCannotAskForAFileTwice(t *testing.T) {
	for groups, want := range map[string]bool{
		"": true, "0a,0b": true, ",": false, "0a,0a": false, "0,0a": false, "0x": false, "0x0": false, "012345678": false,
	} {
		if got := ValidGroups(strings.Split(groups, ",")); got != want {
			t.Errorf("%q: valid is %t", groups, got)
		}
	}
}
