package cluster

import (
	"strings"
	"time"
)

// StatusKept is true in the Status of a node's volume if the swarm keeps it there.
const StatusKept = "Kept"

// RemovalGrace is how long a node keeps the data of a kept volume that was removed while a service named it.
const RemovalGrace = 7 * 24 * time.Hour

const removedLayout = "20060102-150405-removed"

// RemovedSuffix returns what is appended to the name of a removed volume that its node keeps for RemovalGrace.
func RemovedSuffix(now time.Time) string { return AsideMark + now.UTC().Format(removedLayout) }

// ParseRemoved returns the former name of a volume, and when its data is deleted. ok is false if name does not end in a
// RemovedSuffix.
func ParseRemoved(name string) (former string, expires time.Time, ok bool) {
	at := strings.LastIndex(name, AsideMark)
	if at <= 0 {
		return "", expires, false
	}
	removed, err := time.Parse(removedLayout, name[at+len(AsideMark):])
	return name[:at], removed.Add(RemovalGrace), err == nil
}
