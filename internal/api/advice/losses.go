package advice

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Stretch returns a number of seconds in its two largest units, rounded up, as in "45s", "2m5s" and "3h20m".
func Stretch(seconds int64) string {
	d := time.Duration(seconds) * time.Second
	if d < time.Hour {
		return d.String()
	}

	return strings.TrimSuffix((d + time.Minute - 1).Truncate(time.Minute).String(), "0s")
}

// CostOfNode says in a few words which writes the loss of a node would cost.
func CostOfNode(all []skepapi.Loss, nodeID string) string {
	worst, found := int64(0), false
	var without, volatile []string

	for _, l := range all {
		if l.NodeID != nodeID {
			continue
		}

		worst, found = max(worst, l.Seconds), true
		volatile = append(volatile, l.Volatile...)
		if without = append(without, l.Directories...); l.Source == "" {
			without = append(without, l.Volumes...)
		}
	}

	without = slices.Compact(slices.Sorted(slices.Values(without)))
	switch {
	case len(without) > 1:
		return fmt.Sprintf("all of %s and %d more", without[0], len(without)-1)
	case len(without) == 1:
		return "all of " + without[0]
	case len(volatile) > 0:
		return fmt.Sprintf("the last %s, and what Redis has not saved to %s (start it with --appendonly yes)",
			Stretch(worst), strings.Join(volatile, ", "))
	case found:
		return "the last " + Stretch(worst)
	}

	return "nothing"
}

// Recovery says in a sentence what a recovery does with lost volumes, and which writes it gives up.
func Recovery(l skepapi.Loss) string {
	subject := cmp.Or(strings.Join(l.Services, ", "), "No service") + " (" + strings.Join(l.Volumes, ", ") + ")"
	if l.Source == "" {
		return subject + ": cannot be recovered: " + cmp.Or(l.Reason, "there is neither a standby nor a backup") + "."
	}

	source := "its standby on " + l.Standby
	if l.Source == cluster.FromBackup {
		source = "its backup"
	}

	text := fmt.Sprintf("%s: from %s, without what was written after %s (at most %s).",
		subject, source, l.At.UTC().Format(cluster.BackupTime), Stretch(l.Seconds))
	if len(l.Volatile) > 0 {
		text += " It also lacks what Redis had not saved by then, since that runs without --appendonly yes."
	}
	if len(l.Directories) > 0 {
		text += " The directory " + strings.Join(l.Directories, ", ") + " has no copy, and its service goes on waiting for it."
	}

	return text
}

// DifferentMoments is what users must know of a recovery with several losses.
const DifferentMoments = "Volumes of different services return to different moments."
