package labels

import "time"

// BackupPause is deleted once nothing refers to it.
const BackupPause = OldBackupPause

// FreezeLimit is deleted once nothing calls it.
func (o *Options) FreezeLimit() time.Duration { return o.BackupFreezeLimit }
