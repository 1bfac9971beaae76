// Package filelist describes the shipped files of a project by their checksums, so that a client can find what it must
// upload without downloading the list of all files.
//
// A List is a hash tree. A file belongs to the groups that are named by the prefixes of its path's hash in hex, and the
// group "" has all files. The client descends only into the groups whose checksums differ from its own.
package filelist

import (
	"archive/tar"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"sort"
	"strings"
)

// Entry describes a file, link or directory of a layer.
type Entry struct {
	Path string
	Kind Kind
	Sum  Sum
}

// Kind is the type of an Entry.
type Kind byte

// The kinds of entries. A Whiteout removes its path from the layers below.
const (
	File Kind = iota
	Directory
	Whiteout
)

// Sum is the checksum of an entry or a group.
type Sum [16]byte

// NewEntry returns the entry for a header of a layer. content is the SHA-256 of a regular file, and nil otherwise.
func NewEntry(h *tar.Header, content []byte) Entry {
	sum := sha256.Sum256(fmt.Appendf(nil, "%c %o %d %d %q %q %x", h.Typeflag, h.Mode, h.Uid, h.Gid, h.Name, h.Linkname, content))

	e := Entry{Path: h.Name, Sum: Sum(sum[:len(Sum{})])}
	if h.Typeflag == tar.TypeDir {
		e.Kind = Directory
	}

	return e
}

const (
	digits = "0123456789abcdef"
	// keyLength is the length of the longest name of a group.
	keyLength = 8
	// maxListed is the number of files up to which a group is described by its files.
	maxListed = 16
	// MaxGroups limits the groups of one request.
	MaxGroups = 512
)

// List has the files of a folder.
type List struct{ entries []keyedEntry } // sorted by key and path

type keyedEntry struct {
	Entry
	key string
}

// New returns the list of entries, which have no whiteouts.
func New(entries []Entry) *List {
	l := &List{entries: make([]keyedEntry, len(entries))}
	for i, e := range entries {
		hash := sha256.Sum256([]byte(e.Path))
		l.entries[i] = keyedEntry{e, hex.EncodeToString(hash[:keyLength/2])}
	}

	slices.SortFunc(l.entries, func(a, b keyedEntry) int {
		if order := cmp.Compare(a.key, b.key); order != 0 {
			return order
		}
		return cmp.Compare(a.Path, b.Path)
	})

	return l
}

// Group describes a group by the checksums of its 16 parts, or by its files if it has few.
type Group struct {
	Parts [][]byte     `json:",omitempty"`
	Files []ListedFile `json:",omitempty"`
}

// ListedFile is a file of a Group. Its path need not be UTF-8.
type ListedFile struct{ Path, Sum []byte }

// Describe describes a group. The group "" always has parts.
func (l *List) Describe(group string) Group {
	var g Group

	members := l.members(group)
	if small := len(members) <= maxListed && group != ""; small || len(group) >= keyLength {
		for _, e := range members {
			g.Files = append(g.Files, ListedFile{[]byte(e.Path), e.Sum[:]})
		}
		return g
	}

	for _, digit := range digits {
		g.Parts = append(g.Parts, l.sum(group+string(digit)))
	}
	return g
}

func (l *List) members(group string) []keyedEntry {
	rest := l.entries[sort.Search(len(l.entries), func(i int) bool { return l.entries[i].key >= group }):]
	return rest[:sort.Search(len(rest), func(i int) bool { return !strings.HasPrefix(rest[i].key, group) })]
}

func (l *List) sum(group string) []byte {
	hash := sha256.New()
	members := l.members(group)
	for i := range members {
		hash.Write(members[i].Sum[:])
	}
	return hash.Sum(nil)[:len(Sum{})]
}

// ValidGroups reports whether names are at most MaxGroups names of groups, of one length and in ascending order.
func ValidGroups(names []string) bool {
	for i, name := range names {
		if len(name) > keyLength || strings.Trim(name, digits) != "" {
			return false
		}
		if i > 0 && (len(name) != len(names[0]) || name <= names[i-1]) {
			return false
		}
	}
	return len(names) <= MaxGroups
}
