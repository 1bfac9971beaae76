package control

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Limits of specs. They are far above common values and far below values that cause problems.
const (
	maxSpec      = 1 << 20 // bytes of a spec in JSON
	maxReplicas  = 1_000_000
	maxLabels    = 256 << 10 // total bytes of labels
	maxPlacement = 256
	minMemory    = 4 << 20
	minNanoCPU   = 1_000_000
	maxNameLen   = 63
)

var dnsName = regexp.MustCompile(`^[a-zA-Z0-9](?:[-_]*[A-Za-z0-9]+)*$`)

// checkSecretEnv checks the label for secrets in environment variables. The service must have each
// of these secrets.
func (d *draft) checkSecretEnv() {
	c := d.spec.TaskTemplate.ContainerSpec
	if c == nil {
		return
	}
	if _, set := c.Labels[labels.SecretEnv]; set {
		d.add(invalid("%s is a label of the service (--label), not of the container", labels.SecretEnv))
	}
	for _, v := range d.options().SecretEnv {
		if !slices.ContainsFunc(c.Secrets, func(r *swarm.SecretReference) bool { return r != nil && r.File != nil && r.File.Name == v.Target }) {
			d.add(invalid("the label %s has %s=%s, but no secret of the service is to be %s (--secret source=NAME,target=%s)", labels.SecretEnv, v.Name, v.Target, v.Target, v.Target))
		}
	}
}

// checkSchedule refuses a schedule for a service whose tasks never end, and labels without their schedule or job.
func (d *draft) checkSchedule() {
	o := d.options()
	if o.JobTimeout > 0 && !cluster.Job(d.spec) {
		d.add(invalid("the label %s (--job-timeout) needs a job: --mode replicated-job or global-job", labels.JobTimeout))
	}
	if o.Schedule == "" {
		for _, name := range []string{labels.ScheduleLate, labels.ScheduleOverlap, labels.SchedulePaused} {
			if _, set := d.spec.Labels[name]; set && d.spec.Labels[labels.Schedule] == "" {
				d.add(invalid("the label %s needs a schedule: %s (--schedule)", name, labels.Schedule))
			}
		}
		return
	}
	switch {
	case cluster.Job(d.spec):
	case slot.RestartOf(d.spec).Condition == swarm.RestartPolicyConditionAny:
		d.add(invalid("a service with a schedule must be a job (--mode replicated-job or global-job), or have a restart policy with the condition none or on-failure"))
	case o.ScheduleOverlap == labels.OverlapAllow:
		d.add(invalid("only runs of a job can overlap: %s=%s needs --mode replicated-job or global-job", labels.ScheduleOverlap, labels.OverlapAllow))
	}
}

// checkFollow refuses to follow an image that cannot change, or for a job that each update would run.
func (d *draft) checkFollow() {
	if d.options().Follow == 0 {
		for _, name := range []string{labels.FollowAge, labels.FollowWindow} {
			if _, set := d.spec.Labels[name]; set && d.spec.Labels[labels.Follow] == "" {
				d.add(invalid("the label %s has no effect without %s (--follow)", name, labels.Follow))
			}
		}
		return
	}
	if cluster.Job(d.spec) && d.options().Schedule == "" {
		d.add(invalid("a job can follow its image only if it has a schedule (%s): each update would run it", labels.Schedule))
	}
	ref := d.container().Image
	name, _, pinned := strings.Cut(ref, "@")
	if pinned && !strings.Contains(name[strings.LastIndexByte(name, '/')+1:], ":") {
		d.add(invalid("the image %s has no tag to follow", ref))
	}
}

// checkRights refuses labels on the service that belong on the container.
func (d *draft) checkRights() {
	for _, l := range []string{labels.Privileged, labels.Devices, labels.PID, labels.IPC, labels.UTS} {
		if _, set := d.spec.Labels[l]; set {
			d.add(invalid("%s is a label of the container (--container-label), not of the service", l))
		}
	}
}

func checkName(name string) error {
	switch {
	case name == "":
		return invalid("meta: name must be provided")
	case !dnsName.MatchString(name):
		return invalid("name must be valid as a DNS name component")
	case len(name) > maxNameLen:
		return invalid("name must be %d characters or fewer", maxNameLen)
	}
	return nil
}

// checkLabels returns the first error in labels.
func checkLabels(labels map[string]string) error { return checkEachLabel(labels).first() }

func checkEachLabel(labels map[string]string) (found violations) {
	size := 0
	for _, k := range slices.Sorted(maps.Keys(labels)) { // the same error in each run
		v := labels[k]
		size += len(k) + len(v)
		if k == "" || !utf8.ValidString(k) || !utf8.ValidString(v) {
			found.add(invalid("the label %q=%q is not valid", k, v))
		}
	}
	if size > maxLabels {
		found.add(invalid("labels of %d bytes are more than %d", size, maxLabels))
	}
	return found
}

// checkGeneric checks reservations of generic resources. Only numbers can be reserved. The
// scheduler selects the names.
func (d *draft) checkGeneric(resources []swarm.GenericResource) {
	const maxCount = 1 << 40
	if len(resources) > 100 {
		d.add(invalid("a service can reserve 100 generic resources at the most"))
	}
	for _, r := range resources {
		v := r.DiscreteResourceSpec
		switch {
		case v == nil || r.NamedResourceSpec != nil:
			d.add(invalid("invalid argument for a generic resource: only a number of them can be reserved"))
		case v.Kind == "" || v.Value < 1 || v.Value > maxCount:
			d.add(invalid("invalid argument for resource %s: %d", v.Kind, v.Value))
		}
	}
}

func (d *draft) checkAmounts(nanoCPUs, memory int64) {
	if nanoCPUs != 0 && nanoCPUs < minNanoCPU {
		d.add(invalid("invalid cpu value %g: Must be at least %g", float64(nanoCPUs)/1e9, float64(minNanoCPU)/1e9))
	}
	if memory != 0 && memory < minMemory {
		d.add(invalid("invalid memory value %d: Must be at least 4MiB", memory))
	}
}

// checkDuration checks a duration. what is Docker's name for it in the error.
func (d *draft) checkDuration(what string, t *time.Duration) {
	switch {
	case t == nil:
	case *t < 0:
		d.add(invalid("TaskSpec: %s cannot be negative", what))
	case *t > maxDuration:
		d.add(invalid("TaskSpec: %s cannot be longer than %v", what, maxDuration))
	}
}

// countPlacement returns the length of the longest list of placement rules.
func countPlacement(p *swarm.Placement) int {
	return max(len(p.Constraints), len(p.Preferences), len(p.Platforms))
}

func (d *draft) checkPorts() {
	e := d.spec.EndpointSpec
	if e == nil {
		return
	}
	type key struct {
		proto network.IPProtocol
		port  uint32
	}
	usedPorts := map[key]bool{}
	for _, p := range e.Ports {
		if p.TargetPort == 0 || p.TargetPort > 65535 || p.PublishedPort > 65535 {
			d.add(invalid("EndpointSpec: the port %d:%d is not between 1 and 65535", p.PublishedPort, p.TargetPort))
		}
		if e.Mode == swarm.ResolutionModeDNSRR && !cluster.HostPort(p) {
			d.add(invalid("EndpointSpec: port published with ingress mode can't be used with dnsrr mode"))
		}
		if p.PublishedPort == 0 {
			continue
		}
		k := key{p.Protocol, p.PublishedPort}
		if usedPorts[k] {
			d.add(invalid("EndpointSpec: duplicate published ports provided"))
		}
		usedPorts[k] = true
	}
}
