package build

import (
	"crypto/sha256"
	"testing"

	"github.com/tonistiigi/fsutil/types"
)

// TestListingChecksumCoversAllMetadata checks that each change of a file's metadata changes the checksum.
func TestListingChecksumCoversAllMetadata(t *testing.T) {
	sums := map[string]*types.Stat{}
	for _, s := range []*types.Stat{
		{}, {Path: "a"}, {Linkname: "a"}, {Mode: 1}, {Uid: 1}, {Gid: 1}, {Size: 1}, {ModTime: 1}, {Devmajor: 1}, {Devminor: 1},
		{Path: "ab", Linkname: "c"}, {Path: "a", Linkname: "bc"},
		{Xattrs: map[string][]byte{"a": nil}}, {Xattrs: map[string][]byte{"a": {1}}}, {Xattrs: map[string][]byte{"a": {1}, "b": {2}}}, {Xattrs: map[string][]byte{"a": {2}, "b": {1}}},
	} {
		var first string
		for range 20 { // extended attributes are a map, whose order varies
			h := sha256.New()
			hashStat(h, s)
			sum := string(h.Sum(nil))
			if first == "" {
				first = sum
				if other, taken := sums[sum]; taken {
					t.Errorf("%v and %v have the same checksum", s, other)
				}
				sums[sum] = s
			}
			if sum != first {
				t.Fatalf("the checksum of %v is not stable", s)
			}
		}
	}
}
