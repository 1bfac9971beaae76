package labels

import (
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/specs/days"
)

// Values of BackupMethod.
const (
	BackupFreeze = "freeze"
	BackupStop   = "stop"
)

// DefaultKeep is the default of BackupKeep, and DefaultPause that of BackupFreezeLimit.
const (
	DefaultKeep  = "last=10,daily=7,weekly=4,monthly=6"
	DefaultPause = 30 * time.Second
)

// DefaultBackupTimeout is the default of BackupTimeout.
const DefaultBackupTimeout = 6 * time.Hour

// Retention is the number of backups to keep, by the periods of restic's options --keep-….
type Retention map[string]int

// Retention returns BackupKeep, or its default.
func (o *Options) Retention() Retention {
	if o.BackupKeep != nil {
		return o.BackupKeep
	}
	keep, _ := retention(DefaultKeep) // it is valid
	return keep
}

func retention(s string) (Retention, error) {
	keep := Retention{}
	for entry := range strings.SplitSeq(s, ",") {
		period, count, _ := strings.Cut(strings.TrimSpace(entry), "=")
		_, periodErr := oneOf("last", "hourly", "daily", "weekly", "monthly", "yearly")(period)
		n, err := strconv.Atoi(count)
		if periodErr != nil || err != nil || n < 1 || n > 1000 || keep[period] != 0 {
			return nil, badValue(entry)
		}
		keep[period] = n
	}
	return keep, nil
}

func pause(s string) (time.Duration, error) {
	d, err := days.ParseDuration(s)
	if err != nil || d < 100*time.Millisecond || d > 10*time.Minute {
		return 0, badValue(s)
	}
	return d, nil
}

func optionalBoolean(s string) (*bool, error) {
	b, err := boolean(s)
	if err != nil {
		return nil, err
	}
	return &b, nil
}

// DefaultBackup is the schedule of a service that has a kept volume and no label Backup.
const DefaultBackup = "0 3 * * *"

// setBackup parses the label Backup.
func (o *Options) setBackup(value string) error {
	if on, err := boolean(value); err == nil && !on {
		o.noBackup = true
		return nil
	}

	return set(&o.Backup, value, schedule)
}

// IsOff reports whether a label that is true by default is set to false.
func IsOff(value *bool) bool { return value != nil && !*value }

// NoBackup reports whether the label Backup is false.
func (o *Options) NoBackup() bool { return o.noBackup }
