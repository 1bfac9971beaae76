package control

import (
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/distribution/reference"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// rule is a condition that the spec of a service must meet.
type rule struct {
	name  string
	check func(*draft) // adds an error for each value that breaks the rule
}

// serviceRules lists the rules for the spec of a service, in the order in which Docker's
// daemon and managers report errors. A spec that breaks several rules is refused with the
// error of the first one. The checks get a normalized spec.
//
// Errors that begin with "rpc error" come from Docker's managers, the others from its
// daemon. Their texts are those of Docker if Docker has the same error.
var serviceRules = []rule{
	{"runtime", func(d *draft) {
		switch t := &d.spec.TaskTemplate; t.Runtime {
		case swarm.RuntimeContainer:
			if t.ContainerSpec == nil || t.PluginSpec != nil || t.NetworkAttachmentSpec != nil {
				d.add(errs.Invalidf("mismatched Runtime and *Spec fields"))
			}
		case swarm.RuntimePlugin:
		default:
			d.add(errs.Invalidf("unsupported runtime"))
		}
	}},
	{"mount type and propagation", func(d *draft) {
		for _, m := range d.container().Mounts {
			if !slices.Contains(mountTypes, m.Type) {
				d.add(errs.Invalidf("invalid MountType: %q", string(m.Type)))
			}
			if m.BindOptions != nil && !slices.Contains(propagations, m.BindOptions.Propagation) {
				d.add(errs.Invalidf("invalid MountPropagation: %q", string(m.BindOptions.Propagation)))
			}
		}
	}},
	{"restart condition", func(d *draft) {
		if p := d.spec.TaskTemplate.RestartPolicy; p != nil && !slices.Contains(restartConditions, p.Condition) {
			d.add(errs.Invalidf("invalid RestartCondition: %q", string(p.Condition)))
		}
	}},
	{"one mode", func(d *draft) {
		modes, m := 0, d.spec.Mode
		for _, set := range []bool{m.Replicated != nil, m.Global != nil, m.ReplicatedJob != nil, m.GlobalJob != nil} {
			if set {
				modes++
			}
		}
		if modes > 1 {
			d.add(errs.Invalidf("must specify only one service mode"))
		}
	}},
	{"update failure action and order", func(d *draft) {
		for _, u := range d.updates() {
			if !slices.Contains(failureActions, u.FailureAction) {
				d.add(errs.Invalidf("unrecognized update failure action %s", u.FailureAction))
			}
			if !slices.Contains(updateOrders, u.Order) {
				d.add(errs.Invalidf("unrecognized update order %s", u.Order))
			}
		}
	}},
	{"resolution mode", func(d *draft) {
		if e := d.spec.EndpointSpec; e != nil && e.Mode != swarm.ResolutionModeVIP && e.Mode != swarm.ResolutionModeDNSRR {
			d.add(errs.Invalidf("invalid resolution mode: %q", string(e.Mode)))
		}
	}},
	{"port protocol and publish mode", func(d *draft) {
		for _, p := range portsOf(d.spec) {
			if p.Protocol != network.TCP && p.Protocol != network.UDP && p.Protocol != network.SCTP {
				d.add(errs.Invalidf("invalid protocol value: %s", p.Protocol))
			}
			if p.PublishMode != swarm.PortConfigPublishModeIngress && p.PublishMode != swarm.PortConfigPublishModeHost {
				d.add(errs.Invalidf("invalid publish mode value: %q", string(p.PublishMode)))
			}
		}
	}},

	{"name", func(d *draft) { d.add(checkName(d.spec.Name)) }},
	{"labels", func(d *draft) { d.violations = append(d.violations, checkEachLabel(d.spec.Labels)...) }},
	{"values of labels", func(d *draft) {
		for _, err := range d.options().Errs(labels.Service) {
			d.add(invalid("%v", err))
		}
		for _, err := range labels.Parse(d.container().Labels).Errs(labels.Task) {
			d.add(invalid("ContainerSpec: %v", err))
		}
	}},
	{"secrets as variables", (*draft).checkSecretEnv},
	{"links", checkLinks},

	{"swap", func(d *draft) {
		if r := d.resources(); r.SwapBytes != nil && *r.SwapBytes > 0 && r.Limits.MemoryBytes == 0 {
			d.add(invalid("You should always set the Memory limit when using Memoryswap limit, see usage"))
		}
	}},
	{"swappiness", func(d *draft) {
		if s := d.resources().MemorySwappiness; s != nil && (*s < -1 || *s > 100) {
			d.add(invalid("Invalid value: %d, valid memory swappiness range is 0-100", *s))
		}
	}},
	{"limits", func(d *draft) { l := d.resources().Limits; d.checkAmounts(l.NanoCPUs, l.MemoryBytes) }},
	{"limit of processes", func(d *draft) {
		if n := d.resources().Limits.Pids; n < 0 {
			d.add(invalid("invalid pids value %d: Must not be negative", n))
		}
	}},
	{"generic resources", func(d *draft) { d.checkGeneric(d.resources().Reservations.GenericResources) }},
	{"reservations", func(d *draft) { r := d.resources().Reservations; d.checkAmounts(r.NanoCPUs, r.MemoryBytes) }},
	// No node could start a task whose reservation is above its limit. Docker accepts it.
	{"reservations within limits", func(d *draft) {
		r, l := d.resources().Reservations, d.resources().Limits
		if l.MemoryBytes > 0 && r.MemoryBytes > l.MemoryBytes {
			d.add(invalid("invalid memory reservation: %s are more than the limit of %s",
				units.BytesSize(float64(r.MemoryBytes)), units.BytesSize(float64(l.MemoryBytes))))
		}
		if l.NanoCPUs > 0 && r.NanoCPUs > l.NanoCPUs {
			d.add(invalid("invalid cpu reservation: %g are more than the limit of %g", float64(r.NanoCPUs)/1e9, float64(l.NanoCPUs)/1e9))
		}
	}},

	{"restart delay and window", func(d *draft) {
		if p := d.spec.TaskTemplate.RestartPolicy; p != nil {
			d.checkDuration("restart-delay", p.Delay)
			d.checkDuration("restart-window", p.Window)
		}
	}},
	{"restart attempts", func(d *draft) {
		if p := d.spec.TaskTemplate.RestartPolicy; p != nil && p.MaxAttempts != nil && *p.MaxAttempts > math.MaxInt32 {
			d.add(invalid("TaskSpec: restart-max-attempts cannot be larger than %d", math.MaxInt32))
		}
	}},

	{"tasks on a node", func(d *draft) {
		if d.placement().MaxReplicas > math.MaxInt32 {
			d.add(invalid("TaskSpec: replicas-max-per-node cannot be larger than %d", math.MaxInt32))
		}
	}},
	{"number of placement rules", func(d *draft) {
		if n := countPlacement(d.placement()); n > maxPlacement {
			d.add(invalid("TaskSpec: %d placement rules are more than %d", n, maxPlacement))
		}
	}},
	{"constraints", func(d *draft) {
		if countPlacement(d.placement()) > maxPlacement {
			return
		}
		for _, c := range d.placement().Constraints {
			if _, err := cluster.ParseConstraints([]string{c}); err != nil {
				d.add(unknown("%s", err.Error()))
			}
		}
	}},
	{"placement preferences", func(d *draft) {
		if slices.ContainsFunc(d.placement().Preferences, func(p swarm.PlacementPreference) bool { return p.Spread == nil }) {
			d.add(invalid("a placement preference without a spread means nothing"))
		}
	}},

	{"image", func(d *draft) {
		c := d.spec.TaskTemplate.ContainerSpec
		if c == nil {
			return
		}
		if c.Image == "" {
			d.add(invalid("ContainerSpec: image reference must be provided"))
		} else if _, err := reference.ParseNormalizedNamed(c.Image); err != nil {
			d.add(invalid("ContainerSpec: %q is not a valid repository/tag", c.Image))
		}
	}},
	// Docker accepts what the next rules refuse, and the task fails on every node.
	{"ulimits", func(d *draft) {
		for _, u := range d.container().Ulimits {
			if u == nil || u.Name == "" {
				d.add(invalid("ContainerSpec: malformed ulimit"))
			}
		}
	}},
	{"OOM score", func(d *draft) {
		if s := d.container().OomScoreAdj; s < -1000 || s > 1000 {
			d.add(invalid("ContainerSpec: Invalid value %d, range for oom score adj is [-1000, 1000]", s))
		}
	}},
	{"hostname", func(d *draft) {
		name := d.container().Hostname
		if strings.ContainsFunc(name, unicode.IsControl) {
			d.add(invalid("ContainerSpec: the hostname %q holds a control character", name))
		}
		if strings.Contains(name, "{{") { // only the node can expand the template
			return
		}
		if err := cluster.CheckHostname(name); err != nil {
			d.add(invalid("ContainerSpec: %v", err))
		}
	}},
	{"zero bytes", func(d *draft) {
		c := d.container()
		words := slices.Concat([]string{c.Dir, c.User, c.StopSignal}, c.Command, c.Args, c.Env, c.Groups, c.Hosts, c.CapabilityAdd, c.CapabilityDrop)
		for _, m := range c.Mounts {
			words = append(words, m.Source, m.Target)
		}
		if slices.ContainsFunc(words, func(s string) bool { return strings.IndexByte(s, 0) >= 0 }) {
			d.add(invalid("ContainerSpec: no word of a command, variable, path, user or group may hold a zero byte"))
		}
	}},
	{"seccomp mode", func(d *draft) {
		if s := d.privileges().Seccomp; s != nil && !slices.Contains(seccompModes, s.Mode) {
			d.add(invalid("ContainerSpec: unknown seccomp mode %q", s.Mode))
		}
	}},
	{"AppArmor mode", func(d *draft) {
		if a := d.privileges().AppArmor; a != nil && !slices.Contains(appArmorModes, a.Mode) {
			d.add(invalid("ContainerSpec: unknown AppArmor mode %q", a.Mode))
		}
	}},
	{"mount points", func(d *draft) {
		targets := map[string]bool{}
		for _, m := range d.container().Mounts {
			if targets[m.Target] {
				d.add(invalid("ContainerSpec: duplicate mount point: %s", m.Target))
			}
			targets[m.Target] = true
		}
	}},
	{"stop grace period", func(d *draft) { d.checkDuration("stop-grace-period", d.container().StopGracePeriod) }},
	{"templates", func(d *draft) { d.checkTemplates(d.container()) }},
	{"health check times", func(d *draft) {
		h := d.health()
		for _, t := range []struct {
			field string
			value time.Duration
		}{{"Interval", h.Interval}, {"Timeout", h.Timeout}, {"StartPeriod", h.StartPeriod}, {"StartInterval", h.StartInterval}} {
			if t.value != 0 && t.value < time.Millisecond {
				d.add(invalid("ContainerSpec: %s in HealthConfig cannot be less than %s", t.field, time.Millisecond))
			}
			if t.value > maxDuration {
				d.add(invalid("ContainerSpec: %s in HealthConfig cannot be longer than %v", t.field, maxDuration))
			}
		}
	}},
	{"health check retries", func(d *draft) {
		if d.health().Retries < 0 {
			d.add(invalid("ContainerSpec: Retries in HealthConfig cannot be negative"))
		}
	}},
	{"health check test", func(d *draft) { d.add(cluster.CheckHealthTest(d.health())) }},

	{"no updates of jobs", func(d *draft) {
		if cluster.Job(d.spec) && len(d.updates()) > 0 {
			d.add(invalid("Jobs may not have an update config"))
		}
	}},
	{"update settings", func(d *draft) {
		for _, u := range d.updates() {
			d.checkDuration("update-delay", &u.Delay)
			d.checkDuration("update-monitor", &u.Monitor)
			if !(u.MaxFailureRatio >= 0 && u.MaxFailureRatio <= 1) { // also refuses NaN
				d.add(invalid("TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1"))
			}
			if u.Parallelism > math.MaxInt32 {
				d.add(invalid("TaskSpec: update-parallelism cannot be larger than %d", math.MaxInt32))
			}
		}
	}},

	{"port numbers", (*draft).checkPorts},
	{"rights", (*draft).checkRights},
	{"replicas", func(d *draft) {
		if r := d.spec.Mode.Replicated; r != nil && *r.Replicas > maxReplicas {
			d.add(invalid("Number of replicas must not be larger than %d", maxReplicas))
		}
	}},
	{"tasks of a job", func(d *draft) {
		if j := d.spec.Mode.ReplicatedJob; j != nil && max(*j.TotalCompletions, *j.MaxConcurrent) > maxReplicas {
			d.add(invalid("Number of a job's tasks must not be larger than %d", maxReplicas))
		}
	}},
	{"names of skep's labels", (*draft).checkOwnLabels},
	{"unsupported options", func(d *draft) {
		for _, option := range d.unsupported() {
			d.add(errs.NotImplementedf("%s is not built yet", option))
		}
	}},
	{"options of containers", func(d *draft) {
		if d.CheckTask == nil || d.skipConflicts { // skipConflicts marks the previous spec, whose errors must not excuse these: no task can start with them
			return
		}
		for _, err := range d.CheckTask(withoutLogPlugin(d.v, d.spec.TaskTemplate)) {
			d.add(invalid("ContainerSpec: %v", err))
		}
	}},
	{"schedule", (*draft).checkSchedule},
	{"commands around updates", (*draft).checkHooks},
	{"followed image", (*draft).checkFollow},
	{"scaling", (*draft).checkScale},

	// The next rules also depend on other objects of the swarm.
	{"publishing labels", (*draft).checkPublishing},
	{"rights on nodes", (*draft).checkPermissions},
	{"networks exist", func(d *draft) {
		for _, at := range d.spec.TaskTemplate.Networks {
			if _, err := findNetwork(d.v, at.Target); !isNone(at) {
				d.addConflict(err)
			}
		}
	}},
	{"network attachments", (*draft).checkAttachments},
	{"shared connections", (*draft).checkSharing},
	{"chosen addresses", (*draft).checkRequestedIPs},
	{"secret references", (*draft).checkSecretReferences},
	{"config references", (*draft).checkConfigReferences},
	{"secrets exist", func(d *draft) { d.addConflict(missing("secret", d.missingSecrets())) }},
	{"configs exist", func(d *draft) { d.addConflict(missing("config", d.missingConfigs())) }},
	{"cluster volumes", (*draft).checkVolumes},
	{"objects of other clients", (*draft).checkAdoption},
	// The store refuses a second service of a name too, but Docker reports the name before ports.
	{"unique name", func(d *draft) {
		if d.self == nil && d.v.ServiceByName(d.spec.Name) != nil {
			d.add(alreadyExists("name conflicts with an existing object: service %s already exists", d.spec.Name))
		}
	}},
	{"free ports", (*draft).checkPortConflicts},
	{"ingress network", (*draft).checkIngress},
	{"host names", (*draft).checkRoutes},
	{"gateway", func(d *draft) {
		d.checkGateway()
		d.checkGatewaySecrets()
	}},

	// The next rules are for updates.
	{"same name", func(d *draft) {
		if d.self != nil && d.spec.Name != d.self.Spec.Name {
			d.add(errs.NotImplementedf("rpc error: code = Unimplemented desc = renaming services is not supported"))
		}
	}},
	{"same mode", func(d *draft) {
		if d.self != nil && modeOf(d.spec.Mode) != modeOf(d.self.Spec.Mode) {
			d.add(errs.NotImplementedf("rpc error: code = Unimplemented desc = service mode change is not allowed"))
		}
	}},
}

// The values that fields of a spec can have. An empty one stands for the default.
var (
	mountTypes        = []mount.Type{mount.TypeBind, mount.TypeVolume, mount.TypeTmpfs, mount.TypeNamedPipe, mount.TypeCluster, mount.TypeImage}
	propagations      = []mount.Propagation{"", mount.PropagationPrivate, mount.PropagationRPrivate, mount.PropagationShared, mount.PropagationRShared, mount.PropagationSlave, mount.PropagationRSlave}
	restartConditions = []swarm.RestartPolicyCondition{"", swarm.RestartPolicyConditionAny, swarm.RestartPolicyConditionNone, swarm.RestartPolicyConditionOnFailure}
	failureActions    = []swarm.FailureAction{"", swarm.UpdateFailureActionPause, swarm.UpdateFailureActionContinue, swarm.UpdateFailureActionRollback}
	updateOrders      = []swarm.UpdateOrder{"", swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst}
	seccompModes      = []swarm.SeccompMode{"", swarm.SeccompModeDefault, swarm.SeccompModeCustom, swarm.SeccompModeUnconfined}
	appArmorModes     = []swarm.AppArmorMode{"", swarm.AppArmorModeDefault, swarm.AppArmorModeDisabled}
)
