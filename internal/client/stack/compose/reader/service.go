package reader

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/cli/opts"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// These values of network_mode are also the names of networks that every node has.
const (
	hostNetwork = "host"
	noNetwork   = "none"
)

func (c converter) service(s types.ServiceConfig) (out compose.Service, err error) {
	build := c.build(s)
	s.Image = c.imageName(s)
	d := types.DeployConfig{}
	if s.Deploy != nil {
		d = *s.Deploy
	}
	out = compose.Service{Name: s.Name, Spec: swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: compose.ServiceName(c.stack, s.Name), Labels: c.labels(d.Labels)},
		UpdateConfig: update(d.UpdateConfig), RollbackConfig: update(d.RollbackConfig),
	}}
	out.Spec.Labels[compose.LabelImage] = s.Image
	out.Build, out.Rights, out.PullAlways = build, c.rights(s), s.PullPolicy == types.PullPolicyAlways
	t := &out.Spec.TaskTemplate
	// A service is a job if another one waits for its completion, or if it has a schedule and the file sets no mode.
	if c.awaited(s.Name) || d.Mode == "" && out.Spec.Labels[labels.Schedule] != "" {
		d.Mode = jobMode(d.Mode)
	}
	if out.Spec.Mode, err = mode(s, d); err != nil {
		return out, err
	}
	out.NamesReplicas = d.Replicas != nil || s.Scale != nil
	if compose.Job(&out.Spec) {
		c.withoutUpdates(s.Name, &out.Spec)
	}
	if t.RestartPolicy, err = c.restartPolicy(s, d.RestartPolicy, compose.Job(&out.Spec)); err != nil {
		return out, err
	}
	c.markOneShot(s, &out)
	var at []string
	if out.Spec.EndpointSpec, at, err = c.endpoint(s, d.EndpointMode); err != nil {
		return out, err
	}
	for label, list := range map[string][]string{labels.PublishAddress: at, labels.IP: addresses(s)} {
		if _, hasLabel := out.Spec.Labels[label]; !hasLabel && len(list) > 0 {
			out.Spec.Labels[label] = strings.Join(list, ",")
		}
	}
	if t.Resources, err = resources(s, d.Resources); err != nil {
		return out, err
	}
	if t.ContainerSpec, err = c.container(s); err != nil {
		return out, err
	}
	t.Networks = c.attachments(s)
	switch s.NetworkMode {
	case "", "default", hostNetwork, noNetwork:
	case "bridge":
		c.out.Explain("service", out.Spec.Name, "network_mode bridge: the stack's default network")
	default:
		c.ignore(s.Name, "network_mode", "it joins the default network, and shares neither localhost nor the routes of "+s.NetworkMode)
	}
	t.Placement = &swarm.Placement{Constraints: d.Placement.Constraints, MaxReplicas: d.Placement.MaxReplicas}
	for _, p := range d.Placement.Preferences {
		t.Placement.Preferences = append(t.Placement.Preferences, swarm.PlacementPreference{Spread: &swarm.SpreadOver{SpreadDescriptor: p.Spread}})
	}
	if s.Logging != nil {
		t.LogDriver = &swarm.Driver{Name: s.Logging.Driver, Options: s.Logging.Options}
	}
	out.After = c.after(s)
	return out, nil
}

func (c converter) container(s types.ServiceConfig) (*swarm.ContainerSpec, error) {
	add, drop := opts.EffectiveCapAddCapDrop(s.CapAdd, s.CapDrop)
	out := &swarm.ContainerSpec{
		Image: s.Image, Command: s.Entrypoint, Args: s.Command, Hostname: s.Hostname, Hosts: hosts(s.ExtraHosts),
		Env: environment(s.Environment), Labels: c.labels(s.Labels), Dir: s.WorkingDir, User: s.User, Groups: s.GroupAdd,
		StopSignal: s.StopSignal, TTY: s.Tty, OpenStdin: s.StdinOpen, ReadOnly: s.ReadOnly, Init: s.Init,
		Sysctls: s.Sysctls, CapabilityAdd: add, CapabilityDrop: drop, Ulimits: ulimits(s.Ulimits), OomScoreAdj: s.OomScoreAdj,
		StopGracePeriod: toDuration(s.StopGracePeriod), Healthcheck: healthcheck(s.HealthCheck),
	}
	if s.Entrypoint != nil && len(s.Entrypoint) == 0 {
		out.Command = []string{""} // an empty list would mean the image's entrypoint
	}
	var err error
	if out.Mounts, err = c.mounts(s); err != nil {
		return nil, err
	}
	if out.DNSConfig, err = dns(s); err != nil {
		return nil, err
	}
	if out.Privileges, err = c.privileges(s); err != nil {
		return nil, err
	}
	c.files(s, out)
	return out, nil
}

// files adds references to a service's secrets and configs, by name.
func (c converter) files(s types.ServiceConfig, out *swarm.ContainerSpec) {
	for _, ref := range s.Secrets {
		o := c.project.Secrets[ref.Source]
		f := target(types.FileReferenceConfig(ref))
		// Secrets are in /run/secrets by default. Newer versions of Compose write the whole path,
		// Docker the name.
		if short, in := strings.CutPrefix(f.Name, "/run/secrets/"); in && !strings.Contains(short, "/") {
			f.Name = short
		}
		out.Secrets = append(out.Secrets, &swarm.SecretReference{File: &f, SecretName: c.name("secrets", ref.Source, o.Name, bool(o.External))})
	}
	for _, ref := range s.Configs {
		o := c.project.Configs[ref.Source]
		ref.Mode = configMode(c.Project, ref)
		f := swarm.ConfigReferenceFileTarget(target(types.FileReferenceConfig(ref)))
		out.Configs = append(out.Configs, &swarm.ConfigReference{File: &f, ConfigName: c.name("configs", ref.Source, o.Name, bool(o.External))})
	}
	slices.SortStableFunc(out.Secrets, func(a, b *swarm.SecretReference) int { return cmp.Compare(a.SecretName, b.SecretName) })
	slices.SortStableFunc(out.Configs, func(a, b *swarm.ConfigReference) int { return cmp.Compare(a.ConfigName, b.ConfigName) })
}

// configMode returns the mode of a config in a container, or nil for the default. A file stays executable, as under Compose.
func configMode(p *Project, ref types.ServiceConfigObjConfig) *types.FileMode {
	if o := p.project.Configs[ref.Source]; ref.Mode == nil && !bool(o.External) && o.File != "" && !p.pasted {
		if info, err := os.Stat(o.File); err == nil && info.Mode()&0o100 != 0 { // its owner may execute it
			return new(types.FileMode(0o555))
		}
	}
	return ref.Mode
}

// target returns the file of a secret or config in the container, with the defaults for its name, owner and mode.
func target(ref types.FileReferenceConfig) swarm.SecretReferenceFileTarget {
	f := swarm.SecretReferenceFileTarget{Name: cmp.Or(ref.Target, ref.Source), UID: cmp.Or(ref.UID, "0"), GID: cmp.Or(ref.GID, "0"), Mode: 0o444}
	if ref.Mode != nil {
		f.Mode = os.FileMode(*ref.Mode)
	}
	return f
}

// networkKeys returns the keys of a service's networks in the Compose file.
func networkKeys(s types.ServiceConfig) []string {
	if s.NetworkMode == hostNetwork || s.NetworkMode == noNetwork {
		return nil
	}
	if len(s.Networks) == 0 { // also if network_mode has an unsupported value
		return []string{"default"}
	}
	return slices.Sorted(maps.Keys(s.Networks))
}

func (c converter) attachments(s types.ServiceConfig) (out []swarm.NetworkAttachmentConfig) {
	if s.NetworkMode == hostNetwork || s.NetworkMode == noNetwork {
		return []swarm.NetworkAttachmentConfig{{Target: s.NetworkMode}}
	}
	for _, key := range networkKeys(s) {
		at := s.Networks[key]
		a := swarm.NetworkAttachmentConfig{Target: c.networkName(key)}
		if at != nil {
			a.Aliases, a.DriverOpts = slices.Clone(at.Aliases), at.DriverOpts
		}
		// Predefined networks of a host have no aliases.
		if container.NetworkMode(a.Target).IsUserDefined() && at.ServiceNameAliasEnabled() {
			a.Aliases = append(a.Aliases, s.Name)
		}
		out = append(out, a)
	}
	slices.SortFunc(out, func(a, b swarm.NetworkAttachmentConfig) int { return cmp.Compare(a.Target, b.Target) })
	return out
}

// addresses returns the fixed addresses of a service in its networks. In a swarm they are virtual
// IPs, which do not depend on the number of tasks.
func addresses(s types.ServiceConfig) (all []string) {
	for _, key := range networkKeys(s) {
		if at := s.Networks[key]; at != nil {
			if a := cmp.Or(at.Ipv4Address, at.Ipv6Address); a != "" { // with both, the IPv6 address can be derived from the IPv4 address
				all = append(all, a)
			}
		}
	}
	return all
}

// after converts the depends_on of a service.
func (c converter) after(s types.ServiceConfig) (out []compose.After) {
	for _, name := range slices.Sorted(maps.Keys(s.DependsOn)) {
		d := s.DependsOn[name]
		other, there := c.project.Services[name]
		if !there { // the dependency is optional, and its profile is not active
			continue
		}
		if other.GetScale() == 0 {
			c.note("service %s does not wait for %s (depends_on), which has no replicas", s.Name, name)
			continue
		}
		healthy := d.Condition == types.ServiceConditionHealthy
		if h := other.HealthCheck; healthy && h != nil && (h.Disable || len(h.Test) > 0 && h.Test[0] == "NONE") {
			c.note("service %s waits until %s runs, not until it is healthy (depends_on): its health check is disabled", s.Name, name)
		}
		out = append(out, compose.After{
			Service: name, Healthy: healthy, Completed: d.Condition == types.ServiceConditionCompletedSuccessfully,
			Restart: d.Restart, Optional: !d.Required,
		})
	}
	return out
}

func mode(s types.ServiceConfig, d types.DeployConfig) (m swarm.ServiceMode, err error) {
	n := uint64(s.GetScale())
	if strings.HasPrefix(d.Mode, "global") && (d.Replicas != nil || s.Scale != nil) {
		return m, errs.Invalidf("replicas can only be used with replicated or replicated-job mode")
	}
	switch d.Mode {
	case "global":
		m.Global = &swarm.GlobalService{}
	case "global-job":
		m.GlobalJob = &swarm.GlobalJob{}
	case "replicated", "":
		m.Replicated = &swarm.ReplicatedService{Replicas: &n}
	case "replicated-job":
		m.ReplicatedJob = &swarm.ReplicatedJob{MaxConcurrent: &n, TotalCompletions: &n}
	default:
		return m, errs.Invalidf("unknown mode: %s", d.Mode)
	}
	return m, nil
}

// resources converts deploy.resources or, without it, the older fields of the service.
func resources(s types.ServiceConfig, r types.Resources) (*swarm.ResourceRequirements, error) {
	limits, reserved := types.Resource{NanoCPUs: types.NanoCPUs(s.CPUS), MemoryBytes: s.MemLimit, Pids: s.PidsLimit}, types.Resource{MemoryBytes: s.MemReservation}
	if r.Limits != nil {
		limits = *r.Limits
	}
	if r.Reservations != nil {
		reserved = *r.Reservations
	}
	out := &swarm.ResourceRequirements{}
	cpus, err := nano(limits.NanoCPUs)
	if err != nil {
		return nil, err
	}
	if l := (swarm.Limit{NanoCPUs: cpus, MemoryBytes: int64(limits.MemoryBytes), Pids: limits.Pids}); l != (swarm.Limit{}) {
		out.Limits = &l
	}
	if out.SwapBytes, err = swap(s.MemSwapLimit, limits.MemoryBytes); err != nil {
		return nil, err
	}
	if cpus, err = nano(reserved.NanoCPUs); err != nil {
		return nil, err
	}
	var generic []swarm.GenericResource
	for _, g := range reserved.GenericResources {
		if g.DiscreteResourceSpec != nil {
			generic = append(generic, swarm.GenericResource{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: g.DiscreteResourceSpec.Kind, Value: g.DiscreteResourceSpec.Value}})
		}
	}
	if cpus != 0 || reserved.MemoryBytes != 0 || len(generic) > 0 {
		out.Reservations = &swarm.Resources{NanoCPUs: cpus, MemoryBytes: int64(reserved.MemoryBytes), GenericResources: generic}
	}
	return out, nil
}

// swap returns the swap limit. In Compose files it includes memory, in the API it does not. -1
// means no limit.
func swap(total, memory types.UnitBytes) (*int64, error) {
	if total == 0 {
		return nil, nil
	}
	n := int64(total)
	if n > 0 {
		if n -= int64(memory); memory == 0 || n < 0 {
			return nil, errs.Invalidf("memswap_limit is of memory and swap together: it needs a mem_limit that is not larger")
		}
	}
	return &n, nil
}

// nano converts a number of CPUs to billionths. It goes through decimal text, because the last digits of the float32
// have rounding errors.
func nano(cpus types.NanoCPUs) (int64, error) {
	if cpus == 0 {
		return 0, nil
	}
	return opts.ParseCPUs(strconv.FormatFloat(float64(cpus), 'f', -1, 32))
}

func update(u *types.UpdateConfig) *swarm.UpdateConfig {
	if u == nil {
		return nil
	}
	out := &swarm.UpdateConfig{
		Parallelism: 1, Delay: time.Duration(u.Delay), FailureAction: swarm.FailureAction(u.FailureAction),
		Monitor: time.Duration(u.Monitor), MaxFailureRatio: u.MaxFailureRatio, Order: swarm.UpdateOrder(u.Order),
	}
	if u.Parallelism != nil {
		out.Parallelism = *u.Parallelism
	}
	return out
}

func healthcheck(h *types.HealthCheckConfig) *container.HealthConfig {
	if h == nil {
		return nil
	}
	if h.Disable {
		return &container.HealthConfig{Test: []string{"NONE"}}
	}
	out := &container.HealthConfig{Test: h.Test}
	for to, from := range map[*time.Duration]*types.Duration{&out.Interval: h.Interval, &out.Timeout: h.Timeout, &out.StartPeriod: h.StartPeriod, &out.StartInterval: h.StartInterval} {
		if from != nil {
			*to = time.Duration(*from)
		}
	}
	if h.Retries != nil {
		out.Retries = int(min(*h.Retries, 1<<30))
	}
	return out
}

func dns(s types.ServiceConfig) (*swarm.DNSConfig, error) {
	if len(s.DNS)+len(s.DNSSearch)+len(s.DNSOpts) == 0 {
		return nil, nil
	}
	out := &swarm.DNSConfig{Search: s.DNSSearch, Options: s.DNSOpts}
	for _, ip := range s.DNS {
		a, err := netip.ParseAddr(ip)
		if err != nil {
			return nil, errs.Invalidf("dns: %v", err)
		}
		out.Nameservers = append(out.Nameservers, a)
	}
	return out, nil
}

func environment(vars types.MappingWithEquals) (out []string) {
	for name, value := range vars {
		if value != nil {
			name += "=" + *value
		}
		out = append(out, name)
	}
	slices.Sort(out)
	return out
}

// hosts returns extra hosts in the format of /etc/hosts.
func hosts(all types.HostsList) (out []string) {
	for name, addrs := range all {
		for _, a := range addrs {
			out = append(out, fmt.Sprintf("%s %s", a, name))
		}
	}
	slices.Sort(out)
	return out
}

func ulimits(all map[string]*types.UlimitsConfig) (out []*container.Ulimit) {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		u := &container.Ulimit{Name: name, Soft: int64(all[name].Soft), Hard: int64(all[name].Hard)}
		if one := int64(all[name].Single); one != 0 {
			u.Soft, u.Hard = one, one
		}
		out = append(out, u)
	}
	return out
}

func toDuration(d *types.Duration) *time.Duration {
	if d == nil {
		return nil
	}
	out := time.Duration(*d)
	return &out
}
