package labels

// dataRows are the rows of the table for the labels about keeping, copying and backing up volumes.
var dataRows = []Label{
	{
		Name: AutoRecover, On: []Noun{Service, Swarm}, Example: "true",
		parse:   func(o *Options, v string) error { return set(&o.AutoRecover, v, optionalBoolean) },
		Values:  "`true`, `false`",
		Default: "That of the swarm, which is `false`",
		Help: "Recovers the service from its standby when its node has been down for three minutes, which gives up its last writes. " +
			"It needs three managers. `skep swarm update --auto-recover` sets it for the swarm.",
	},
	{
		Name: Backup, On: []Noun{Service}, Example: "0 3 * * *",
		parse:   (*Options).setBackup,
		Values:  "As for `skep.schedule`, or `false`",
		Default: "`" + DefaultBackup + "` for a service with a kept volume, once there is a target",
		Help: "Backs up the volumes of the service at these times, on whichever node they are. Bind mounts are not covered. " +
			"`false` turns all its backups off.",
		Flag: "backup", Usage: "Back up the volumes on this cron schedule (e.g., \"0 3 * * *\"), or never (false)",
	},
	{
		Name: BackupCheck, On: []Noun{Service}, Example: "false",
		parse:   func(o *Options, v string) error { return set(&o.BackupCheck, v, optionalBoolean) },
		Values:  "`true`, `false`",
		Default: "`true`",
		Help: "Starts the service on its restored backup in the [weekly check](copies.md#the-restore-check). Set `false` if it " +
			"cannot start without the internet.",
	},
	{
		Name: BackupCommand, On: []Noun{Service}, Example: "pg_dump -U postgres shop",
		parse:   func(o *Options, v string) error { return set(&o.BackupCommand, v, command) },
		Values:  "Command with arguments, quoted as in a shell",
		Default: "The volumes are copied",
		Help:    "Stores the output of this command, which runs in the task, instead of the volume of the database.",
		Flag:    "backup-command", Usage: "Command whose output is backed up instead of the database's volume",
	},
	{
		Name: BackupFreezeLimit, On: []Noun{Service}, Example: "5s",
		parse:   func(o *Options, v string) error { return set(&o.BackupFreezeLimit, v, pause) },
		Values:  "Duration, 100ms to 10m",
		Default: "`30s`",
		Help:    "The longest time for which a backup freezes the tasks. After it they go on, and the backup fails.",
		Flag:    "backup-freeze-timeout", Usage: "Maximum time for which a backup freezes the tasks (default 30s)",
	},
	{
		Name: BackupFrequent, On: []Noun{Service}, Example: "false",
		parse:   func(o *Options, v string) error { return set(&o.BackupFrequent, v, optionalBoolean) },
		Values:  "`true`, `false`",
		Default: "`true`",
		Help:    "Backs up kept volumes about every five minutes while they change, beside the schedule.",
	},
	{
		Name: BackupKeep, On: []Noun{Service}, Example: "daily=14,monthly=12",
		parse:   func(o *Options, v string) error { return set(&o.BackupKeep, v, retention) },
		Values:  "List of `last=N`, `hourly=N`, `daily=N`, `weekly=N`, `monthly=N` and `yearly=N`",
		Default: "`" + DefaultKeep + "`",
		Help:    "Keeps the last N backups, and the newest one of each of the last N hours, days and so on that have one. The others are deleted within a day, unless the least retention of the target keeps them.",
		Flag:    "backup-keep", Usage: "Backups to keep (default \"" + DefaultKeep + "\")",
	},
	{
		Name: BackupLoadCommand, On: []Noun{Service}, Example: "psql -U postgres -v ON_ERROR_STOP=1 shop",
		parse:   func(o *Options, v string) error { return set(&o.BackupLoadCommand, v, command) },
		Values:  "Command with arguments, quoted as in a shell",
		Default: "You load the dump yourself",
		Help:    "Runs in the task when the service or the swarm is restored, with the output of `skep.backup.command` as its input. The service gets no connections until it succeeds.",
		Flag:    "backup-load-command", Usage: "Command that loads the output of --backup-command in a restore",
	},
	{
		Name: BackupMethod, On: []Noun{Service}, Example: "stop",
		parse:   func(o *Options, v string) error { return set(&o.BackupMethod, v, oneOf(BackupFreeze, BackupStop)) },
		Values:  "`freeze`, `stop`",
		Default: "`freeze`",
		Help:    "Says whether the tasks are frozen or stopped while the last changes are copied for a backup.",
		Flag:    "backup-method", Usage: "How tasks are kept from writing during a backup: freeze, stop (default freeze)",
	},
	{
		Name: BackupTarget, On: []Noun{Service}, Example: "offsite",
		parse:   func(o *Options, v string) error { return set(&o.BackupTarget, v, text) },
		Values:  "Name of a target",
		Default: "The target that was added first",
		Help:    "Stores the backups in this target.",
		Flag:    "backup-target", Usage: "Target for the backups (default: the first one)",
	},
	{
		Name: BackupTimeout, On: []Noun{Service}, Example: "12h",
		parse:   func(o *Options, v string) error { return set(&o.BackupTimeout, v, longDuration) },
		Values:  "Duration, 1m to 7d",
		Default: "`6h`",
		Help:    "The time after which a backup of the service is stopped and counts as failed.",
		Flag:    "backup-timeout", Usage: "Time limit of one backup (default 6h)",
	},
	{
		Name: KeepData, On: []Noun{Service, Swarm}, Example: "true",
		parse:   func(o *Options, v string) error { return set(&o.KeepData, v, optionalBoolean) },
		Values:  "`true`, `false`",
		Default: "The [volumes of a single replica](volumes.md#kept-volumes) are kept",
		Help: "Runs tasks only on the node that has their volumes, also anonymous ones, and moves these when a drain or a constraint " +
			"requires it. A writable bind mount of a local directory ties a task to its node. On the swarm it is the default for services whose replicas have volumes of their own. " +
			"With `false`, a task whose node is lost starts elsewhere with empty volumes, as in Docker.",
		Flag: "keep-data", Usage: "Run tasks only on the node with their volumes, and move the volumes if the tasks must move (true, false)",
	},
	{
		Name: ShareData, On: []Noun{Service, Container}, Example: "true",
		parse:   func(o *Options, v string) error { return set(&o.ShareData, v, boolean) },
		Values:  "`true`, `false`",
		Default: "A replica that writes to a kept volume stops before its successor starts, and a database gets no second server",
		Help: "Declares that several tasks can write to the kept volumes of the service at the same time, as for uploaded " +
			"files. The order `start-first` then applies, and more replicas get no warning and are not refused. Do not set it for a database.",
		Flag: "share-data", Usage: "Several tasks can safely write to the kept volumes at the same time (true, false)",
	},
	{
		Name: Standby, On: []Noun{Service}, Example: "false",
		parse:   func(o *Options, v string) error { return set(&o.Standby, v, optionalBoolean) },
		Values:  "`true`, `false`",
		Default: "`true`",
		Help:    "Keeps a copy of the service's kept volumes on another node, which is about a minute old.",
	},
}
