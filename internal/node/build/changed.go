package build

import (
	"encoding/base64"
	"encoding/binary"
	"hash"
	"hash/fnv"
	"os"

	"github.com/moby/buildkit/cache/contenthash"
	"github.com/tonistiigi/fsutil/types"
)

// keyFiles is the metadata key under which a copy has the hashes of its files' identities.
const keyFiles = "skep.files"

// changed finds files that have changed since the daemon copied a directory, although their length
// and modification time are the same. It compares change times and inodes, which clients of
// filebatch send in the device number fields.
type changed struct {
	inCopy   map[uint64]struct{} // hashes of the files in the copy; nil: the copy is new
	atClient []byte              // hashes of the client's files
	paths    map[string]struct{} // the files that have changed
}

// restore reads the hashes that encode has returned for the copy.
func (c *changed) restore(encoded string) {
	c.inCopy, c.paths = map[uint64]struct{}{}, map[string]struct{}{}
	sums, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return // every file counts as changed
	}
	for ; len(sums) >= 8; sums = sums[8:] {
		c.inCopy[binary.LittleEndian.Uint64(sums)] = struct{}{}
	}
}

// encode returns the hashes of the client's files, to be stored with the copy.
func (c *changed) encode() string { return base64.StdEncoding.EncodeToString(c.atClient) }

// markIfChanged removes a file's identity from its metadata. If the file has changed, it sets a device
// number instead, so that fsutil considers it as different from the copy's file.
func (c *changed) markIfChanged(s *types.Stat) {
	// Skip packets without a file, files that are not regular, and files for which the client has sent no identity.
	if s == nil || os.FileMode(s.Mode)&os.ModeType != 0 || s.Devmajor == 0 && s.Devminor == 0 {
		return
	}
	h := fnv.New64a()
	h.Write(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64([]byte(s.Path), uint64(s.Devmajor)), uint64(s.Devminor)))
	sum := h.Sum64()
	c.atClient = binary.LittleEndian.AppendUint64(c.atClient, sum)
	s.Devmajor, s.Devminor = 0, 0
	if c.inCopy == nil {
		return
	}
	_, same := c.inCopy[sum]
	_, linked := c.paths[s.Linkname] // another name of a file that has changed
	if !same || linked {
		c.paths[s.Path] = struct{}{}
		s.Devminor = 1
	}
}

// contentHash returns BuildKit's hash of a file without the device number that markIfChanged has set.
func contentHash(s *types.Stat) (hash.Hash, error) {
	if os.FileMode(s.Mode)&os.ModeType == 0 && s.Devminor != 0 {
		s = s.Clone()
		s.Devminor = 0
	}
	return contenthash.NewFromStat(s)
}
