// Package labels defines the labels skep.…, with which users set what the Engine API has no field for. The
// table has one row for each label. Parse converts the labels of an object to Options; no other code parses
// their values.
package labels

import (
	"fmt"
	"slices"
	"strings"

	"github.com/agext/levenshtein"

	"github.com/skep-dev/skep/internal/errs"
)

// Names of the labels.
const (
	Affinity           = "skep.affinity"
	AlertAfter         = "skep.alert.after"
	Allow              = "skep.allow"
	Author             = "skep.author"
	AuthorRevision     = "skep.author.revision"
	AutoRecover        = "skep.auto-recover"
	AvoidSubnets       = "skep.avoid-subnets"
	Backup             = "skep.backup"
	BackupCheck        = "skep.backup.check"
	BackupCommand      = "skep.backup.command"
	BackupLoadCommand  = "skep.backup.load-command"
	BackupFreezeLimit  = "skep.backup.freeze-timeout"
	BackupFrequent     = "skep.backup.frequent"
	BackupKeep         = "skep.backup.keep"
	BackupMethod       = "skep.backup.method"
	BackupTarget       = "skep.backup.target"
	BackupTimeout      = "skep.backup.timeout"
	Devices            = "skep.devices"
	EnvTemplates       = "skep.env.templates"
	Fence              = "skep.fence"
	Follow             = "skep.follow"
	FollowAge          = "skep.follow.age"
	FollowWindow       = "skep.follow.window"
	Gateway            = "skep.gateway"
	GatewayCert        = "skep.gateway.certificate"
	GatewayCredentials = "skep.gateway.credentials"
	GatewayDomain      = "skep.gateway.domain"
	HookCleans         = "skep.hook.cleans"
	HookOf             = "skep.hook.of"
	HookOnCreate       = "skep.hook.on-create"
	HookPost           = "skep.hook.post-update"
	HookPostCopy       = "skep.hook.post-copy"
	HookPre            = "skep.hook.pre-update"
	HookTimeout        = "skep.hook.timeout"
	HTTPHost           = "skep.http.host"
	HTTPLogin          = "skep.http.login"
	HTTPMainHost       = "skep.http.main-host"
	HTTPMaxBody        = "skep.http.max-body"
	HTTPPort           = "skep.http.port"
	HTTPRate           = "skep.http.rate"
	HTTPRawPath        = "skep.http.raw-path"
	HTTPScheme         = "skep.http.scheme"
	HTTPSources        = "skep.http.sources"
	HTTPSticky         = "skep.http.sticky"
	HTTPTLS            = "skep.http.tls"
	IP                 = "skep.ip"
	IPC                = "skep.ipc"
	JobTimeout         = "skep.job.timeout"
	KeepData           = "skep.keep-data"
	LabelTemplates     = "skep.labels.templates"
	Link               = "skep.link"
	LinkLocal          = "skep.link-local"
	Middlewares        = "skep.middlewares"
	OneNode            = "skep.one-node"
	OneOff             = "skep.one-off"
	PID                = "skep.pid"
	Pin                = "skep.pin"
	Privileged         = "skep.privileged"
	PublicAddress      = "skep.public-address"
	PublishAddress     = "skep.publish.address"
	PublishFloat       = "skep.publish.float"
	PublishProxy       = "skep.publish.proxy"
	PublishSources     = "skep.publish.sources"
	Rebalance          = "skep.rebalance"
	RebootWindow       = "skep.reboot.window"
	Registry           = "skep.registry"
	RegistryCA         = "skep.registry.ca"
	RestartBackoff     = "skep.restart.backoff"
	RestartUnhealthy   = "skep.restart.unhealthy"
	Scale              = "skep.scale"
	ScaleCPU           = "skep.scale.cpu"
	ScaleIdle          = "skep.scale.idle"
	ScaleMemory        = "skep.scale.memory"
	ScaleRequests      = "skep.scale.requests"
	Schedule           = "skep.schedule"
	ScheduleLate       = "skep.schedule.late"
	ScheduleOverlap    = "skep.schedule.overlap"
	SchedulePaused     = "skep.schedule.paused"
	SecretEnv          = "skep.secret.env"
	SetPassword        = "skep.set-password"
	ShareData          = "skep.share-data"
	StackReferences    = "skep.stack.references"
	StackRevision      = "skep.stack.revision"
	SSH                = "skep.ssh"
	StackSum           = "skep.stack.sum"
	Standby            = "skep.standby"
	Timezone           = "skep.timezone"
	UTS                = "skep.uts"
	Underlay           = "skep.underlay"
	UnreadyGrace       = "skep.unready.grace"
	UpdateWatch        = "skep.update.watch"
	Weight             = "skep.weight"
	Whoami             = "skep.whoami"
)

const prefix = "skep."

// Noun is a kind of object that has labels, as error messages name it.
type Noun string

// The kinds of objects. skep reads no labels of nodes.
const (
	Service   Noun = "the service (--label)"
	Task      Noun = "the container (--container-label)" // of a service
	Container Noun = "a container"
	Image     Noun = "an image"
	Secret    Noun = "a secret"
	Config    Noun = "a config"
	Network   Noun = "a network"
	Volume    Noun = "a volume"
	Node      Noun = "a node"
	Engine    Noun = "the daemon (--label)"
	Swarm     Noun = "the swarm"
)

// Label is a row of the table.
type Label struct {
	Name    string
	On      []Noun // the objects on which it has an effect
	Example string // a valid value
	Values  string // the valid values, in Markdown
	Default string // what happens if the label is not set
	Help    string
	Flag    string // the flag of `service create` and `service update` that sets it, or ""
	Usage   string // of the flag; "" for a flag that has its own code

	Internal bool // skep sets it, not users

	parse func(o *Options, value string) error // sets the field of the label
}

// All returns all labels, sorted by name.
func All() []Label { return slices.Clone(table) }

func find(name string) (Label, bool) {
	i, found := slices.BinarySearchFunc(table, name, func(l Label, name string) int { return strings.Compare(l.Name, name) })
	if !found {
		return Label{}, false
	}
	return table[i], true
}

// Check returns an error if a label that begins with "skep." does not exist or has no effect on the object.
// Labels that the object already had in before, with the same value, are accepted.
func Check(on Noun, labels, before map[string]string) error {
	var names []string
	for name, value := range labels {
		if old, had := before[name]; strings.HasPrefix(name, prefix) && (!had || old != value) {
			names = append(names, name)
		}
	}
	slices.Sort(names) // so that the error is always the same
	for _, name := range names {
		if err := checkName(on, name); err != nil {
			return err
		}
	}
	return nil
}

// Labels that were renamed. They have no effect: Check names their successors, and package migrations converts stored ones.
const (
	OldBackupPause  = "skep.backup.pause"
	OldScheduleZone = "skep.schedule.zone"
)

func checkName(on Noun, name string) error {
	switch name {
	case OldBackupPause:
		return errs.Invalidf("the label %s is now called %s", name, BackupFreezeLimit)
	case OldScheduleZone:
		return errs.Invalidf("the label %s is now called %s, which also applies to %s and %s", name, Timezone, Backup, FollowWindow)
	}

	l, exists := find(name)
	if !exists {
		text := fmt.Sprintf("there is no label %s on %s", name, on)
		if best, similar := nearest(on, name); similar {
			text += ": the nearest is " + best.Name
			if !slices.Contains(best.On, on) {
				text += ", a label of " + string(best.On[0])
			}
		}
		return errs.Invalidf("%s", text)
	}
	// A container may have any label, and any object those of images: clients recreate containers from the output of
	// inspect, which includes the labels of images and tasks.
	if on != Container && !slices.Contains(l.On, on) && !slices.Contains(l.On, Image) {
		return errs.Invalidf("%s is a label of %s, not of %s", name, l.On[0], on)
	}
	return nil
}

// nearest returns the label with the most similar name, and whether it is similar enough for a suggestion. Of
// equally similar labels it prefers one that has an effect on the object.
func nearest(on Noun, name string) (best Label, similar bool) {
	least := -1
	for _, l := range table {
		// Doubled, so that the penalty for a label of another kind of object only breaks ties.
		distance := 2 * levenshtein.Distance(name, l.Name, nil)
		if !slices.Contains(l.On, on) {
			distance++
		}
		if least < 0 || distance < least {
			best, least = l, distance
		}
	}
	return best, least/2 <= 1+(len(name)-len(prefix))/4 // one edit, and one more for every four characters
}

// Values of OneOff.
const (
	OneOffAttached = "attached"
	OneOffDetached = "detached"
)
