package reclaim

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/cluster"
)

const (
	hysteresis = 3                // percent below the mark at which a disk stops being full
	warnAfter  = 15 * time.Second // of being full; a large pull or build fills a small disk for a moment
	// A trend is growth in each of trendSteps steps of trendStep that would fill the disk within horizon.
	trendStep  = 30 * time.Minute
	trendSteps = 4
	horizon    = 24 * time.Hour
	// rewordAt is the change in percent at which a warning gets a new text, which costs a write of the swarm's state.
	rewordAt = 3
)

// forecast derives the state of a disk from measurements. It reads no clock.
type forecast struct {
	dir  string
	mark float64 // marks.full

	fullSince time.Time // zero unless the disk is full
	room      []int64   // the bytes that were free or reclaimable, at intervals of trendStep, the newest last
	filling   bool      // there is a trend

	state         cluster.DiskState
	cause         string  // of state.Warning
	warnedPercent float64 // the percentage in state.Warning
}

// addRoom records how many bytes are free or reclaimable. It is called once every trendStep.
func (f *forecast) addRoom(room int64) {
	if f.room = append(f.room, room); len(f.room) <= trendSteps {
		return
	}
	f.room = f.room[len(f.room)-trendSteps-1:]
	if f.filling { // the trend ends when the average growth would not fill the disk within twice the horizon
		f.filling = fills((f.room[0]-room)/trendSteps, room, 2*horizon)
		return
	}
	f.filling = true
	for i := range trendSteps {
		f.filling = f.filling && fills(f.room[i]-f.room[i+1], room, horizon)
	}
}

// fills reports whether growing by growth bytes in each trendStep uses up room within the given time.
func fills(growth, room int64, within time.Duration) bool {
	return growth > 0 && growth*int64(within/trendStep) >= room
}

// observe returns the state of the disk. u is measured after the node has removed what it may.
func (f *forecast) observe(now time.Time, u Usage) cluster.DiskState {
	switch percent := u.percent(); {
	case percent < f.mark-hysteresis:
		f.fullSince = time.Time{}
	case percent >= f.mark && f.fullSince.IsZero():
		f.fullSince = now
	}
	f.state.Full = !f.fullSince.IsZero()
	// A full disk is warned of after warnAfter, or at once if there is a warning already.
	staysFull := f.state.Full && (now.Sub(f.fullSince) >= warnAfter || f.state.Warning != "")
	bytes, inodes := percentUsed(u.Size, u.Free), percentUsed(u.Inodes, u.FreeInodes)
	free := units.CustomSize("%.1f %s", float64(u.Free), 1000, []string{"bytes", "kB", "MB", "GB", "TB"})
	free = strings.Replace(free, ".0 bytes", " bytes", 1)
	switch {
	case staysFull && inodes > bytes && inodes >= f.mark-hysteresis:
		f.warn("inodes", inodes, fmt.Sprintf("%.0f %% of the inodes of %s are used, and %d are free", inodes, f.dir, u.FreeInodes))
	case staysFull:
		f.warn("bytes", bytes, fmt.Sprintf("%.0f %% of %s is used, and %s are free", bytes, f.dir, free))
	case f.filling:
		f.warn("trend", bytes, fmt.Sprintf("%s fills within about a day at the rate of the last two hours: %.0f %% is used, and %s are free",
			f.dir, bytes, free))
	default:
		f.warn("", 0, "")
	}
	return f.state
}

// warn sets the warning, unless the present one says nearly the same.
func (f *forecast) warn(cause string, percent float64, text string) {
	if cause != f.cause || math.Abs(percent-f.warnedPercent) >= rewordAt {
		f.cause, f.warnedPercent, f.state.Warning = cause, percent, text
	}
}
