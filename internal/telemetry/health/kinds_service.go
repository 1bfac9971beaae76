package health

// The kinds about services and stacks. Each comment gives Detail, and About if that is not a service's name.
const (
	Deploy     Kind = "deploy"              // a stack's name; how its last deploy failed
	Replicas   Kind = "service-replicas"    // why a replica does not run
	Update     Kind = "service-update"      // why the update was paused or rolled back
	PortClosed Kind = "service-port"        // which published port accepts no connections, and why
	Hook       Kind = "service-hook"        // the failure of the command
	Schedule   Kind = "service-schedule"    // why the last run failed, waits, is overdue or was skipped
	Follow     Kind = "service-follow"      // the error of the registry or of the update
	Scale      Kind = "service-scale"       // why the tasks cannot follow the load
	Data       Kind = "service-data"        // why a task lacks its data, or the data cannot move
	Writes     Kind = "service-writes"      // what it has written to uploaded files, and what follows
	Database   Kind = "service-database"    // which databases its containers have outside of volumes
	Backup     Kind = "service-backup"      // what is wrong with the backups
	Standby    Kind = "service-standby"     // why its standby is old or missing
	Nightly    Kind = "service-nightly"     // why it gets no frequent backups
	LostWrites Kind = "service-lost-writes" // which copy has the writes that a recovery has given up
)

// The conditions of stacks that follow git or expire. Each is about a stack's name, and has the error.
const (
	Commit       Kind = "commit"
	Repository   Kind = "repository"
	CommitStatus Kind = "commit-status"
	StackRemoval Kind = "stack-removal"
	StackExpires Kind = "stack-expires"
	DeployRisk   Kind = "deploy-risk"
	DeploySlow   Kind = "deploy-slow"
	RestoreCheck Kind = "restore-check"
)

var serviceRules = []Rule{
	{
		Kind: Commit, Scope: Stack, Check: "services", Delay: Prompt,
		Title:  "A commit to stack NAME was not deployed",
		When:   "It ends when a commit is deployed, or the stack no longer follows git.",
		Remedy: "See 'skep stack history --log NAME'. Push a correction, or run 'skep stack redeploy NAME' if the cause was elsewhere.",
		text:   "stack %[1]s: %[2]s",
	},
	{
		Kind: Repository, Scope: Stack, Check: "services", Delay: Patient,
		Title:  "The repository of stack NAME cannot be read",
		Remedy: "The stack keeps running, but gets no new commits. 'skep stack follow NAME' shows and changes its settings.",
		text:   "stack %[1]s: its repository cannot be read: %[2]s",
	},
	{
		Kind: CommitStatus, Scope: Stack, Check: "services", Silent: "The deploy does not depend on it.",
		Title: "The forge did not get the status of a commit to stack NAME",
		text:  "stack %[1]s: commit status: %[2]s; see --token-file, --forge and --forge-url of 'skep stack follow'",
	},
	{
		Kind: StackRemoval, Scope: Stack, Check: "services", Delay: Patient,
		Title:  "Stack NAME cannot be removed",
		When:   "It has expired, has lost its branch, or is being purged.",
		Remedy: "The leader tries again each minute. If a node with its volumes is gone for good, run 'skep node rm'.",
		text:   "stack %[1]s cannot be removed: %[2]s",
	},
	{
		Kind: StackExpires, Scope: Stack, Check: "services",
		Title:  "Stack NAME expires",
		When:   "It is removed within 14 days, and was to last more than 28.",
		Remedy: "If it is still needed, deploy it again with another --expires.",
		text:   "stack %[1]s: %[2]s",
	},
	{
		Kind: DeployRisk, Scope: Stack, Check: "services", Delay: Prompt,
		Title:  "A deploy of stack NAME is blocked",
		When:   "A revision by hand has a risk that nobody has accepted. It ends when you accept, cancel or replace that revision.",
		Remedy: "Correct the cause and deploy again. 'skep stack accept NAME' continues with these risks, and 'skep stack cancel NAME' gives up.",
		text:   "stack %[1]s: %[2]s",
	},
	{
		Kind: DeploySlow, Scope: Stack, Check: "services", Delay: Prompt,
		Title:  "The deploy of stack NAME does not end",
		When:   "It has taken half an hour, not counting the time for which it is monitored.",
		Remedy: "See 'skep stack ps NAME'. 'skep service rm' ends a job that hangs, and 'skep stack cancel NAME' gives the deploy up.",
		text:   "stack %[1]s: %[2]s",
	},
	{
		Kind: RestoreCheck, Scope: Stack, Check: "services", Delay: Prompt,
		Title: "The backup of stack NAME does not start",
		When:  "The weekly check has restored it into an isolated copy, and a service has not become healthy. It ends when a check works.",
		Remedy: "'skep backup check NAME' tries again, and prints the service's log. If the service cannot start without the internet, " +
			"give it the label skep.backup.check=false.",
		text: "the backup of stack %[1]s does not start: %[2]s",
	},
	{
		Kind: Deploy, Scope: Stack, Check: "services", Delay: Prompt,
		Causes: []Kind{Commit},
		Title:  "The deploy of stack NAME failed",
		Remedy: "See 'skep stack history NAME'. Correct the cause and deploy again, or run 'skep stack rollback NAME'.",
		text:   "stack %[1]s: %[2]s",
	},
	{
		Kind: Replicas, Scope: Service, Check: "services", Alert: "replicas",
		Causes: []Kind{NodeDown, DiskReadOnly, DiskFull, DiskFilling, PortTaken, DataPath, Path, TaskPaused, TaskDiskFull, TaskLogStalled, TaskMemory, Update, Deploy},
		Title:  "Service NAME lacks replicas",
		When: "A replica has no node for 30 seconds, does not start for 10 minutes, keeps failing, or is not restarted. While " +
			"its volume is moved, restored or backed up, skep waits five times as long.",
		Remedy: "See 'skep service ps --no-trunc NAME' and 'skep service logs NAME'.",
		text:   "service %[1]s: %[2]s; see 'skep service ps %[1]s'",
	},
	{
		Kind: Update, Scope: Service, Check: "services", Alert: "update", Delay: Prompt,
		Title:  "The update of service NAME has failed",
		When:   "It ends with the next update, or a day after a rollback. An update by a revision is reported as its deploy.",
		Remedy: "See 'skep service ps --no-trunc NAME', correct the cause and deploy again.",
		text:   "service %[1]s: %[2]s; see 'skep service ps %[1]s'",
	},
	{
		Kind: PortClosed, Scope: Service, Check: "services",
		Silent: "The deploy has said so, and a port may be published for later use.",
		Title:  "A published port of service NAME accepts no connections",
		When:   "A task has run for ten seconds without listening on the port.",
		text:   "service %[1]s: %[2]s",
	},
	{
		Kind: Hook, Scope: Service, Check: "services", Alert: "hook", Delay: Prompt,
		Title:  "A command of the update of service NAME has failed",
		When:   "It ends with the next update, or a day after a rollback. An update by a revision is reported as its deploy.",
		Remedy: "Correct the cause and deploy again.",
		text:   "service %[1]s: %[2]s; the next update or deploy tries again",
	},
	{
		Kind: Schedule, Scope: Service, Check: "services", Alert: "job", Delay: Prompt,
		Causes: []Kind{NodeDown, DiskReadOnly, DiskFull, DiskFilling},
		Title:  "Job NAME has failed or has not run",
		When: "Also a run that takes far longer than usual. It ends when a run completes, or the schedule is paused. " +
			"A job without a schedule waits like a replica.",
		Remedy: "See 'skep job history NAME'. 'skep job run --replace NAME' starts a new run.",
		text:   "service %[1]s: %[2]s; see 'skep job history %[1]s'",
	},
	{
		Kind: Follow, Scope: Service, Check: "services", Alert: "follow", Delay: Patient,
		Causes: []Kind{NodeDown},
		Title:  "Service NAME does not follow its image",
		When:   "The registry fails, or the update to a new image was paused or rolled back.",
		Remedy: "Check the image and the credentials of its registry, and see 'skep service ps --no-trunc NAME'.",
		text:   "service %[1]s: %[2]s",
	},
	{
		Kind: Scale, Scope: Service, Check: "services", Alert: "scale", Delay: Patient,
		Causes: []Kind{NodeDown},
		Title:  "Service NAME cannot scale",
		Remedy: "See 'skep service ps NAME'. It may need another node.",
		text:   "service %[1]s: it cannot scale with the load: %[2]s",
	},
	{
		Kind: Data, Scope: Service, Check: "services", Alert: "data",
		Causes: []Kind{NodeDown, DiskReadOnly, DiskFull, DiskFilling},
		Title:  "Service NAME is not where its data is",
		Remedy: "See 'skep volume ls --nodes'.",
		text:   "service %[1]s: %[2]s",
	},
	{
		Kind: Database, Scope: Service, Check: "services", Alert: "database", Delay: Prompt,
		Title:  "Service NAME has a database outside of its volumes",
		When:   "It is deleted with its container.",
		Remedy: "Mount a volume there. In a stack that skep has deployed, 'skep stack keep' does that and copies the data.",
		text:   "service %[1]s: %[2]s",
	},
	{
		Kind: Writes, Scope: Service,
		Title:  "Service NAME has written to uploaded files",
		When:   "For a day after the first write.",
		Silent: "The writes are kept.",
		text:   "service %[1]s: %[2]s",
	},
	{
		Kind: Backup, Scope: Service, Check: "services", Alert: "backup", Delay: Prompt,
		Causes: []Kind{NodeDown, DiskReadOnly, DiskFull, DiskFilling},
		Title:  "Service NAME is not backed up",
		When:   "A backup or its check failed, or is overdue.",
		Remedy: "See 'skep backup ls NAME'. 'skep backup run NAME' tries again.",
		text:   "service %[1]s: %[2]s; see 'skep backup ls %[1]s'",
	},
	{
		Kind: Standby, Scope: Service, Check: "services", Alert: "standby", Delay: Patient,
		Causes: []Kind{NodeDown, DiskReadOnly, DiskFull, DiskFilling, Path},
		Title:  "Service NAME has no recent standby",
		When:   "The copy of its volumes on another node is ten minutes old, has no room, or would need too long a freeze.",
		Remedy: "Correct the cause. If the service needs no standby, give it the label skep.standby=false.",
		text:   "service %[1]s: %[2]s",
	},
	{
		Kind: Nightly, Scope: Service,
		Title:  "Service NAME is backed up only by its schedule",
		When:   "Its volumes are too large for a freeze of a second, or the disk has no room for their copy.",
		Silent: "Its scheduled backups go on.",
		text:   "service %[1]s: %[2]s",
	},
	{
		Kind: LostWrites, Scope: Service, Check: "services", Alert: "lost-writes", Delay: Prompt,
		Title:  "A copy has writes that service NAME lacks",
		When:   "After a recovery, until the copy of the lost node is removed or used again.",
		Remedy: "Mount that copy in a second service, and take from it what you need. Then run 'skep volume rm --node NODE VOLUME'.",
		text:   "service %[1]s: %[2]s",
	},
}
