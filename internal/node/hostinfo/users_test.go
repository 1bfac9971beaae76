package hostinfo

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/moby/sys/user"
)

// TestRangesOfAGroup checks that a group's ranges are found by its gid, unless released versions find others.
func TestRangesOfAGroup(t *testing.T) {
	g, err := user.LookupGid(1)
	if err != nil {
		t.Skip("this host has no group with gid 1")
	}
	subuid, subgid := filepath.Join(t.TempDir(), "subuid"), filepath.Join(t.TempDir(), "subgid")
	if err := os.WriteFile(subuid, []byte("root:100000:10\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for lines, want := range map[string][]int64{
		"1:200:10":                        {200},
		g.Name + ":300:10\n1:200:10":      {300},
		"1:200:10\n0:400:10":              {400},
		"0:400:10\n" + g.Name + ":300:10": {400, 300},
		"2:500:10":                        nil,
	} {
		if err := os.WriteFile(subgid, []byte(lines), 0o600); err != nil {
			t.Fatal(err)
		}
		users, err := parseUsers("root:"+g.Name, subuid, subgid)
		var got []int64
		for _, m := range users.GIDMaps {
			got = append(got, m.ParentID)
		}
		if !slices.Equal(got, want) || (err == nil) != (want != nil) {
			t.Errorf("%q: ranges from %v, want %v: %v", lines, got, want, err)
		}
	}
}
