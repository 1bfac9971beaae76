package store

import (
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// The replicated state has a format number (cluster.Cluster.Format), as in cockroachdb/pebble. The
// leader raises it when all managers can read the next format; see package dispatch. Managers can
// therefore be upgraded one at a time, and none writes what another cannot read.
//
// Everything that the previous release would apply differently needs a new format: fields of tasks
// and statuses, operations, nouns and rules for applying entries. Fields of nouns need none, since
// managers preserve unknown ones.
//
// The releases 0.1, 0.2, 1.0, 1.1, 1.2, 1.3 and 1.4 wrote the formats 1, 10, 11, 13, 15, 16 and 17.
const (
	// InitialFormat is the format of a state that names none.
	InitialFormat = 1
	// Format is the newest format that this version supports.
	Format = cluster.CurrentFormat
)

// Format returns the format of the state.
func (t *tables) Format() uint32 {
	if t.cluster == nil {
		return InitialFormat
	}
	return max(t.cluster.Format, InitialFormat)
}

// checkFormat returns an error if this version does not support a format.
func checkFormat(format uint32) error {
	if format > Format {
		return errs.Invalidf("the swarm's state is in format %d, and this skep reads up to %d", format, Format)
	}
	return nil
}

// An entry is applied by the rules of the format in which it was written, or the versions of specs that later entries
// name would not exist. The rules of all formats are the same, except for the two below.

// comparedForm returns a spec in the form in which it is compared with others. That is its logged text, but only its known
// fields in the initial format.
func comparedForm(format uint32, s specText) specText {
	if format == InitialFormat {
		s.text = logged{}
	}
	return s
}

// labelsNeedAllocation reports whether labels, such as skep.weight, can make a spec wait for the allocator.
func labelsNeedAllocation(format uint32) bool { return format > InitialFormat }
