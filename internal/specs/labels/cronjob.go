package labels

import "strconv"

// Labels of the program swarm-cronjob, which existing stack files have.
const (
	cronjobEnable      = "swarm.cronjob.enable"
	cronjobSchedule    = "swarm.cronjob.schedule"
	cronjobSkipRunning = "swarm.cronjob.skip-running"
	cronjobReplicas    = "swarm.cronjob.replicas"
)

// Cronjob is a schedule for the program swarm-cronjob.
type Cronjob struct {
	Schedule    string // for cronspec.ParseRobfig; it may be invalid
	SkipRunning bool
	Replicas    uint64 // at least 1
}

// ParseCronjob returns the schedule that labels give to swarm-cronjob, and whether they enable one.
func ParseCronjob(labels map[string]string) (c Cronjob, ok bool) {
	isTrue := func(name string) bool {
		value, err := strconv.ParseBool(labels[name])
		return err == nil && value
	}
	if labels[cronjobSchedule] == "" || !isTrue(cronjobEnable) {
		return Cronjob{}, false
	}
	c = Cronjob{Schedule: labels[cronjobSchedule], SkipRunning: isTrue(cronjobSkipRunning), Replicas: 1}
	if n, err := strconv.ParseUint(labels[cronjobReplicas], 10, 16); err == nil && n > 0 {
		c.Replicas = n
	}
	return c, true
}
