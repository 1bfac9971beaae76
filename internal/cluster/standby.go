package cluster

import (
	"strings"
	"time"
)

// MaxPassPause is the longest time for which a pass, which feeds standbys and frequent backups, freezes a task.
const MaxPassPause = time.Second

// An automatic recovery must not start a task that may still run on its lost node. That node stops the task when it has
// reached neither a manager nor the standby for LeaseTime, and both wait for longer than that.
const (
	LeaseTime = 2 * time.Minute
	// PromiseTime is how long a standby refuses an automatic recovery after its source has asked for that.
	PromiseTime = LeaseTime + 30*time.Second
	// RecoveryWait is how long a node must be down before it is recovered automatically.
	RecoveryWait = 3 * time.Minute
	// MaxAutomaticLoss is the longest stretch of writes that an automatic recovery gives up.
	MaxAutomaticLoss = 5 * time.Minute
)

// LostWrites is a stretch of writes that a recovery has given up. Only the copy of the lost node has them.
type LostWrites struct {
	Copy string // VolumeCopy.ID
	// Since is the time of the data from which the volume was recovered, and Until when its node was found to be down.
	Since, Until time.Time
}

// MaxLostWrites is how many of its recoveries a volume remembers.
const MaxLostWrites = 8

// standbyMark ends the name of a standby that was set aside as a volume.
const standbyMark = "-standby"

const standbyLayout = "20060102-150405"

// StandbySuffix returns what is added to the name of a standby from a time when it is set aside.
func StandbySuffix(at time.Time) string {
	return AsideMark + at.UTC().Format(standbyLayout) + standbyMark
}

// StandbyTime returns the time of a volume whose name has a StandbySuffix, to the second.
func StandbyTime(name string) (at time.Time, ok bool) {
	at, err := time.Parse(AsideMark+standbyLayout+standbyMark, strings.TrimPrefix(name, FormerName(name)))
	return at, err == nil
}
