package cluster

import "time"

// Skip is a time of a schedule at which no run was started.
type Skip struct {
	At     time.Time
	Reason string
}

// WaitsForSchedule is the message in the update status of a scheduled service whose spec has no run yet.
const WaitsForSchedule = "waits for its schedule"
