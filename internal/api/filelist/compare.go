package filelist

import (
	"bytes"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/cluster/imageref"
)

// Difference has the paths in which a list differs from another, sorted.
type Difference struct {
	Changed []string // also the new ones
	Removed []string
}

// Empty reports whether the lists are equal.
func (d Difference) Empty() bool { return len(d.Changed)+len(d.Removed) == 0 }

// Describer returns the descriptions of groups of another list, in their order.
type Describer func(groups []string) ([]Group, error)

var errAnswer = errors.New("invalid description of the deployed files")

// Compare returns how l differs from another list.
func (l *List) Compare(other Describer) (Difference, error) {
	var d Difference

	for level := []string{""}; len(level) > 0; {
		var next []string
		for names := range slices.Chunk(level, MaxGroups) {
			groups, err := other(names)
			if err != nil {
				return d, err
			}
			if len(groups) != len(names) {
				return d, errAnswer
			}

			for i, g := range groups {
				switch name := names[i]; {
				case len(g.Parts) == 0:
					l.compareFiles(name, g.Files, &d)
				case len(g.Parts) != len(digits) || len(name) == keyLength:
					return d, errAnswer
				default:
					next = append(next, l.DifferingParts(name, g)...)
				}
			}
		}
		level = next
	}

	slices.Sort(d.Changed)
	slices.Sort(d.Removed)

	return d, nil
}

// DifferingParts returns the parts of a group in which l differs from the description of another list.
func (l *List) DifferingParts(group string, other Group) []string {
	var parts []string
	for i, digit := range digits {
		part := group + string(digit)
		if i >= len(other.Parts) || !bytes.Equal(other.Parts[i], l.sum(part)) {
			parts = append(parts, part)
		}
	}
	return parts
}

// compareFiles adds the differences within a group to d.
func (l *List) compareFiles(group string, other []ListedFile, d *Difference) {
	sums := map[string][]byte{}
	for _, f := range other {
		sums[string(f.Path)] = f.Sum
	}

	for _, e := range l.members(group) {
		if !bytes.Equal(sums[e.Path], e.Sum[:]) {
			d.Changed = append(d.Changed, e.Path)
		}
		delete(sums, e.Path)
	}

	for path := range sums {
		d.Removed = append(d.Removed, path)
	}
}

// Query asks for the description of groups of the shipped files of a stack.
type Query struct {
	Stack string
	Image digest.Digest
	// Keep is the number of the image's layers that count; see Merge. If it is zero, all do.
	Keep   int
	Groups []string
}

// Answer is the answer to a Query.
type Answer struct {
	Layers []imageref.Layer // all of the image, the lowest first
	Groups []Group
}
