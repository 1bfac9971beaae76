package restic

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	// zeroChunk is the size of the pieces into which restic cuts a run of zeros. Restore makes holes of them.
	zeroChunk = 512 << 10
	// diskBlock is the unit in which file systems usually allocate space.
	diskBlock = 4096
	// maxRemembered bounds the memory of Space. Beyond so many files it may count hard links and holes as data.
	maxRemembered = 2 << 20
)

// Space returns the disk space that Restore needs for directories at the top of a snapshot. Holes take a second pass
// over the snapshot, so they are only subtracted if the result would exceed enough.
func (r *Repo) Space(ctx context.Context, snapshot string, names []string, enough int64) (space int64, err error) {
	type inode struct {
		volume int // in names
		number uint64
	}
	seen := map[inode]bool{}
	large := map[string]bool{} // the first name of each file that may have holes
	list := command{args: []string{"ls", "--json", "--no-lock", snapshot}}
	list.stdout = &lines{each: func(line []byte) {
		var node struct {
			Type, Path string
			Size       int64
			Inode      uint64
		}
		_ = json.Unmarshal(line, &node) // a line that was cut has no path, and is left out
		volume, _, _ := strings.Cut(strings.TrimPrefix(node.Path, "/"), "/")
		id := inode{slices.Index(names, volume), node.Inode}
		if id.volume < 0 || seen[id] {
			return
		}
		if node.Type == "dir" {
			space += diskBlock
		}
		space += (node.Size + diskBlock - 1) / diskBlock * diskBlock
		if node.Type == "file" && node.Inode != 0 && len(seen) < maxRemembered {
			seen[id] = true
		}
		if node.Size >= zeroChunk && len(large) < maxRemembered {
			large[node.Path] = true
		}
	}}
	if err := r.run(ctx, list); err != nil || space <= enough {
		return space, err
	}
	// restic prints one array, with an element for each time that a file has the chunk.
	in, out := io.Pipe()
	defer in.Close()
	zeros := fmt.Sprintf("%x", sha256.Sum256(make([]byte, zeroChunk)))
	go func() {
		out.CloseWithError(r.run(ctx, command{args: []string{"find", "--json", "--no-lock", "--snapshot", snapshot, "--blob", zeros}, stdout: out}))
	}()
	matches := json.NewDecoder(in)
	for _, err = matches.Token(); err == nil && matches.More(); {
		var match struct{ Path string }
		if err = matches.Decode(&match); large[match.Path] {
			space -= zeroChunk
		}
	}
	if err == nil {
		_, err = io.Copy(io.Discard, in) // waits for restic, and returns its error
	}
	return space, err
}
