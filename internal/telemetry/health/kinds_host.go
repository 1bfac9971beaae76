package health

import "time"

// The kinds about one host. Each comment gives About; then Detail.
const (
	DiskFilling     Kind = "disk-filling"     // a directory; cluster.DiskState.Warning
	DiskFull        Kind = "disk-full"        // a directory; the remaining space
	DiskReadOnly    Kind = "disk-read-only"   // a directory; the error of a write
	LogRefused      Kind = "log-refused"      // a manager's Raft log; the error of a write
	Damaged         Kind = "damaged"          // a file, or the object that it stored; what to do
	ClockJumped     Kind = "clock-jumped"     // the clock; how it was set
	ClockDiffers    Kind = "clock-differs"    // the clock; the difference
	AppArmor        Kind = "apparmor"         // the default profile; the error of loading it
	BadDevice       Kind = "bad-device"       // a CDI file; its error
	Setting         Kind = "setting"          // a setting that is ignored; the reason
	OpenAPI         Kind = "open-api"         // an address of the API; the missing protection
	Exposed         Kind = "exposed"          // a directory of the daemon; the users
	Plugin          Kind = "plugin"           // a managed plugin; its state, without settings or output
	TaskPullsFail   Kind = "task-pulls-fail"  // a service's id; the registry
	TaskPaused      Kind = "task-paused"      // a service's id; the task's container
	TaskDiskFull    Kind = "task-disk-full"   // a service's id; the mount, and the remaining space
	TaskLogStalled  Kind = "task-log-stalled" // a service's id; the log driver
	TaskMemory      Kind = "task-memory"      // a service's id; the number of kills, and their reason
	ContainerMemory Kind = "container-memory" // a container's name; the same
	MemoryShort     Kind = "memory-short"     // "memory"; what is available, and the largest tasks
	CPUShort        Kind = "cpu-short"        // "CPU time"; the largest tasks
	SealIntruder    Kind = "seal-intruder"    // a container's name; the sealed stack
	SealLimits      Kind = "seal-limits"      // a sealed stack; the error of setting its limits
)

var hostRules = []Rule{
	{
		Kind: DiskFilling, Scope: Host, Check: "disk", Alert: "disk", Public: true,
		Causes: []Kind{DiskFull}, // which is found first if the disk fills at once
		Title:  "The disk of node NAME is filling",
		Remedy: "See 'skep system df --nodes', and remove data or enlarge the disk.",
		text:   "%[2]s; 'skep system df --nodes' shows what uses the space",
	},
	{
		Kind: DiskFull, Scope: Host, Check: "disk", Alert: "disk", Severe: true, Public: true,
		Title:  "The disk of node NAME is full",
		Remedy: "See 'skep system df --nodes', and remove data or enlarge the disk.",
		text:   "the disk of %[1]s is almost full: %[2]s",
	},
	{
		Kind: DiskReadOnly, Scope: Host, Check: "disk", Severe: true,
		Title:  "The disk of node NAME is read-only",
		Remedy: "Look for disk errors with 'dmesg' on NAME, repair the file system and restart the host.",
		text:   "the disk of %[1]s refuses writes: %[2]s",
	},
	{
		Kind: LogRefused, Scope: Host, Check: "disk", Severe: true,
		Causes: []Kind{DiskReadOnly, DiskFull, DiskFilling},
		Title:  "Manager NAME cannot write to its disk",
		Remedy: "Check whether the disk of NAME is full or read-only. Do not stop another manager until it works.",
		text:   "the disk refuses writes of %[1]s; this manager cannot help to form a quorum until writes succeed: %[2]s",
	},
	{
		Kind: Damaged, Scope: Host, Check: "disk", Severe: true, Private: true,
		Title:  "A file of skep on node NAME is damaged",
		Remedy: "Run 'skep doctor' on NAME.",
		text:   "%[1]s is damaged: %[2]s",
	},
	{
		Kind: ClockJumped, Scope: Host, Check: "clock", Public: true,
		Title:  "The clock of node NAME was set",
		Silent: "It is over, and usually a correction.",
		text:   "%[1]s %[2]s; timestamps from before and after are not comparable",
	},
	{
		Kind: ClockDiffers, Scope: Host, Check: "clock", Delay: Patient, Public: true,
		Title:  "The clock of node NAME differs from the leader's",
		Remedy: "Run 'timedatectl set-ntp true' on all nodes.",
		text:   "%[1]s %[2]s the leader's; synchronize both with the same time server",
	},
	{
		Kind: AppArmor, Scope: Host, Check: "kernel",
		Title:  "Node NAME cannot load the AppArmor profile",
		Silent: "It follows from how the host was set up, and interrupts nothing.",
		text: "the AppArmor profile %[1]s could not be loaded, so containers may have outdated rules; restart skep when this is" +
			" fixed: %[2]s",
	},
	{
		Kind: BadDevice, Scope: Host, Check: "kernel",
		Title:  "A CDI file of node NAME has an error",
		Silent: "A task that needs the device fails, and that is sent.",
		text:   "CDI: Error associated with spec file %[1]s: %[2]s",
	},
	{
		Kind: Setting, Scope: Host,
		Title:  "A setting of node NAME has no effect",
		Silent: "It follows from how the host was set up, and interrupts nothing.",
		text:   "the setting %[1]s has no effect: %[2]s",
	},
	{
		Kind: OpenAPI, Scope: Host,
		Title:  "Node NAME serves the API without protection",
		Silent: "It follows from how the host was set up, and interrupts nothing.",
		text:   "the API is served at %[1]s without %[2]s: any client that reaches the address has root access to this host",
	},
	{
		Kind: Exposed, Scope: Host,
		Title:  "Users other than root can change files of skep on node NAME",
		Silent: "It follows from how the host was set up, and interrupts nothing.",
		text:   "users other than root could change the contents of %[1]s, including keys and programs that run as root: %[2]s",
	},
	{
		Kind: Plugin, Scope: Local,
		Title:  "A plugin fails on node NAME",
		Silent: "`swarm-plugin` is sent.",
		text:   "plugin %[1]s: %[2]s",
	},
	{
		Kind: TaskPullsFail, Scope: Task, Check: "services",
		Title:  "A node cannot pull the image of service NAME",
		Silent: "The task runs with the image that the node has.",
		text:   "the pull of the image of service %[1]s from %[2]s has failed, so this node runs its own copy, which may be old",
	},
	{
		Kind: TaskPaused, Scope: Task, Check: "services", Severe: true,
		Title:  "A task of service NAME is paused",
		Remedy: "Run 'skep unpause' with the name of the container.",
		text:   "container %[2]s is paused, so it answers no request",
	},
	{
		Kind: TaskDiskFull, Scope: Task, Check: "services", Severe: true,
		Title:  "A file system of service NAME is full",
		When:   "A task mounts it for writing, and it is not the one with skep's data.",
		Remedy: "Enlarge that file system, or find what has filled it: that may be another service.",
		text:   "the file system of %[2]s",
	},
	{
		Kind: TaskLogStalled, Scope: Task, Check: "services", Severe: true,
		Title:  "The log driver blocks service NAME",
		Remedy: "Repair the server that takes the logs. With the log option mode=non-blocking, lines are dropped instead.",
		text:   "the log driver %[2]s takes no more lines, so the task hangs when it prints",
	},
	{
		Kind: TaskMemory, Scope: Task, Check: "services",
		Title: "Service NAME runs out of memory",
		When:  "The kernel has killed a process of one of its tasks within the last day.",
		Remedy: "See 'skep timeline --usage'. Give the service more memory, or find what has made it need more. " +
			"The problem ends a day after the last kill.",
		text: "the kernel has killed %[2]s",
	},
	{
		Kind: ContainerMemory, Scope: Host, Private: true,
		Title: "A container on node NAME runs out of memory",
		When:  "The kernel has killed a process of a plain container with a restart policy within the last day.",
		Remedy: "See 'skep stats' on NAME. Give the container more memory, or find what has made it need more. " +
			"The problem ends a day after the last kill.",
		text: "the kernel has killed %[2]s",
	},
	{
		Kind: MemoryShort, Scope: Host, Detection: 90 * time.Second,
		Title:  "Node NAME is short of memory",
		When:   "For a minute, less than a tenth of it and less than 512 MiB is available.",
		Remedy: "See 'skep timeline --usage'. Limit the memory of a service that grows, or add memory or a server.",
		text:   "%[1]s is short: %[2]s",
	},
	{
		Kind: CPUShort, Scope: Host, Detection: 11 * time.Minute,
		Title:  "Node NAME is short of CPU time",
		When:   "For ten minutes, 90 % of it is used, and 40 % by containers.",
		Remedy: "See 'skep timeline --usage'. Limit the CPUs of a service that can wait, or add processors or a server.",
		text:   "%[1]s is short: %[2]s",
	},
	{
		Kind: SealIntruder, Scope: Host, Private: true,
		Title:  "A plain container on node NAME has the label or a volume of a sealed stack",
		Remedy: "Remove the container on NAME with 'skep rm --force'.",
		text:   "container %[1]s is no task, but has the label or a volume of the sealed stack %[2]s; the seal does not limit it",
	},
	{
		Kind: SealLimits, Scope: Host, Private: true,
		Title:  "Node NAME cannot set the limits of a sealed stack",
		Remedy: "If the stack uses more memory than its seal allows, stop some of its tasks or raise the limit with 'skep stack seal --memory'.",
		text:   "the limits of the sealed stack %[1]s cannot be set, so no task of it starts on this node: %[2]s",
	},
}
