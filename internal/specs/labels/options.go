package labels

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/cronspec"
)

// Options are the parsed labels of an object. There is one field for each label, which has its zero value if the
// label is not set or not valid.
type Options struct {
	Affinity           bool
	AlertAfter         time.Duration
	Allow              []string // AllowPrivileged, AllowDevices, AllowHost
	Author             string   // see cluster.AuthorOf
	AuthorRevision     string   // id of a config
	AutoRecover        *bool
	AvoidSubnets       []netip.Prefix
	Backup             string // a schedule; empty with false
	noBackup           bool
	BackupFrequent     *bool
	BackupCommand      []string
	BackupLoadCommand  []string
	BackupFreezeLimit  time.Duration
	BackupKeep         Retention
	BackupMethod       string // BackupFreeze, BackupStop
	BackupTarget       string
	BackupTimeout      time.Duration
	Devices            DeviceList
	EnvTemplates       bool
	Fence              time.Duration
	Follow             time.Duration // time between two checks
	FollowAge          time.Duration
	FollowWindow       Window
	Gateway            bool
	GatewayCert        bool
	GatewayCredentials bool
	GatewayDomain      string
	HookCleans         bool
	HookOf             string // id of a service
	HookPostCopy       []string
	BackupCheck        *bool
	HookOnCreate       bool
	HookPost           []string // command and arguments
	HookPre            []string
	HookTimeout        time.Duration
	HTTPHost           []HostPath
	HTTPLogin          []string // names of grants, and groups after LoginGroup
	HTTPMainHost       string
	HTTPMaxBody        int64 // bytes
	HTTPPort           int
	HTTPRate           int // requests per second of one client
	HTTPRawPath        bool
	HTTPScheme         string // SchemeHTTP, SchemeHTTPS, SchemeH2C
	HTTPSources        []netip.Prefix
	HTTPSticky         bool
	HTTPTLS            string // TLSACME, TLSLocal, TLSOff
	IP                 []netip.Addr
	IPC                bool
	JobTimeout         time.Duration
	KeepData           *bool
	LabelTemplates     bool
	Link               []FileLink
	LinkLocal          bool
	Middlewares        Sharing
	OneNode            string // the name of a group, or ""
	OneOff             string // OneOffAttached, OneOffDetached
	PID                bool
	Pin                map[string]string // ids of nodes by SERVICE.SLOT
	Privileged         bool
	PublicAddress      []netip.Addr
	PublishAddress     []PublishedAt
	PublishFloat       []netip.Prefix
	PublishProxy       uint8          // version of the PROXY protocol
	PublishSources     []netip.Prefix // sorted, none contains another
	Rebalance          int
	RebootWindow       WeeklyWindow
	Registry           []string // HOST:PORT
	RegistryCA         string
	RestartBackoff     time.Duration
	RestartUnhealthy   bool
	Scale              Range   // of replicas
	ScaleCPU           float64 // share of the reservation that tasks use on average
	ScaleIdle          time.Duration
	ScaleMemory        float64
	ScaleRequests      int    // per second and task
	Schedule           string // valid for package cronspec
	ScheduleLate       time.Duration
	ScheduleOverlap    string // OverlapForbid, OverlapReplace, OverlapAllow
	SchedulePaused     bool
	SecretEnv          []SecretVar
	SetPassword        *bool
	ShareData          bool
	StackReferences    string
	StackRevision      int
	SSH                string
	StackSum           string
	Standby            *bool
	Timezone           string // Parse applies it to Backup and FollowWindow
	UTS                bool
	Underlay           bool // WireGuard
	UnreadyGrace       time.Duration
	UpdateWatch        time.Duration // negative for off
	Weight             *Share
	Whoami             string

	invalid map[string]error // by label
}

// Parse parses the labels of an object that begin with "skep.". It ignores unknown ones, which Check refuses when
// the object is written. Managers store the labels, not the Options, so that all releases can read the state.
func Parse(labels map[string]string) *Options {
	if o := parseKnown(labels); o != nil {
		return o
	}
	return &Options{} // on the stack of most callers, since Parse is inlined
}

// noOptions is the result of ParseShared without a known label.
var noOptions Options

// ParseShared is Parse for a result that is kept and never changed. Objects without a known label share one.
func ParseShared(labels map[string]string) *Options {
	if o := parseKnown(labels); o != nil {
		return o
	}
	return &noOptions
}

// parseKnown returns nil if there is no known label, as for most objects.
func parseKnown(labels map[string]string) (o *Options) {
	for name, value := range labels {
		if !strings.HasPrefix(name, prefix) {
			continue
		}
		l, exists := find(name)
		if !exists {
			continue
		}
		if o == nil {
			o = &Options{}
		}
		if err := l.parse(o, value); err != nil {
			if o.invalid == nil {
				o.invalid = map[string]error{}
			}
			o.invalid[name] = l.invalid(err)
		}
	}
	if o != nil && o.Timezone != "" {
		o.applyTimezone(labels[FollowWindow])
	}
	return o
}

// applyTimezone gives Timezone to the times that have no zone of their own. hours is the value of FollowWindow.
func (o *Options) applyTimezone(hours string) {
	if o.Backup != "" {
		o.Backup = cronspec.InZone(o.Backup, o.Timezone)
	}
	if w, err := window(hours + " " + o.Timezone); err == nil { // it fails if the hours have a zone
		o.FollowWindow = w
	}
}

// Err returns an error if one of the given labels has an invalid value. Other labels are not checked.
func (o *Options) Err(names ...string) error {
	for _, name := range names {
		if err := o.invalid[name]; err != nil {
			return err
		}
	}
	return nil
}

// Errs returns an error for each label whose value is not valid, if the label has an effect on the kind of object.
// They are sorted by the name of the label.
func (o *Options) Errs(on Noun) (all []error) {
	for _, l := range table {
		if err := o.invalid[l.Name]; err != nil && slices.Contains(l.On, on) {
			all = append(all, err)
		}
	}
	return all
}

// badValue is the part of a label's value that is not valid.
type badValue string

func (b badValue) Error() string { return fmt.Sprintf("%q is not valid", string(b)) }

// invalid returns the error for a value that parse refused, with the valid values of the table.
func (l *Label) invalid(err error) error {
	if _, bad := errors.AsType[badValue](err); !bad {
		return errs.Invalidf("the label %s: %v", l.Name, err)
	}
	return errs.Invalidf("the label %s: %v. Valid values: %s. Example: %s", l.Name, err, strings.ReplaceAll(l.Values, "`", ""), l.Example)
}
