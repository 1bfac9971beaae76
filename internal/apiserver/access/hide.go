package access

import (
	"maps"
	"regexp"
	"strings"

	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/specs/references"
	"github.com/skep-dev/skep/internal/statustext"
)

// hidden replaces a value that the client may not see.
const hidden = "<hidden>"

// hide returns an object without the values that the client's role hides, or nil for an unknown type.
func (r view) hide(answer any) any {
	switch v := answer.(type) {
	case container.InspectResponse:
		return r.hideInContainer(v)
	case container.TopResponse:
		return r.hideInProcesses(v)
	case swarm.Service:
		return r.hideInService(v)
	case swarm.Task:
		return r.hideInTask(v)
	case swarm.Secret: // it has no data
		return v
	case swarm.Config:
		return r.hideInConfig(v)
	case image.InspectResponse:
		if r.id.HidesData() && v.Config != nil {
			config := *v.Config
			config.Env, v.Config = withoutValues(config.Env), &config
		}
		return v
	case []image.HistoryResponseItem:
		return each(v, func(item image.HistoryResponseItem) image.HistoryResponseItem {
			item.CreatedBy = r.hideAssignments(item.CreatedBy)
			return item
		})
	case []image.AttestationStatement:
		return each(v, func(s image.AttestationStatement) image.AttestationStatement {
			if r.id.HidesData() { // a provenance has the arguments of the build
				s.Statement = nil
			}
			return s
		})
	case system.DiskUsage:
		return r.hideInUsage(v)
	}
	return nil
}

// withoutValues returns environment variables without their values.
func withoutValues(env []string) []string {
	return each(env, func(v string) string {
		if name, _, found := strings.Cut(v, "="); found {
			return name + "=" + hidden
		}
		return v
	})
}

// hideAssignments cuts an instruction of a build after the name of its first variable, if the client's role hides data.
func (r view) hideAssignments(instruction string) string {
	if r.id.HidesData() {
		return withoutValues([]string{instruction})[0]
	}
	return instruction
}

// password matches the option of a mount that has a password, and all after it, since a password may have commas.
var password = regexp.MustCompile(`(?s)(\bpass\w*=|\buser(name)?=[^,%]*%).*`)

// hideInOptions hides the passwords in the options of a volume. For a driver other than local it hides all values, since
// any option of a plugin may be a password.
func (r view) hideInOptions(driver string, options map[string]string) map[string]string {
	if !r.id.HidesData() {
		return options
	}
	options = maps.Clone(options)
	for key, value := range options {
		if options[key] = password.ReplaceAllString(value, "${1}"+hidden); driver != "" && driver != "local" {
			options[key] = hidden
		}
	}
	return options
}

// hideInLogOptions hides the values of the options that only a log plugin has, since any of them may be a password. The
// driver's name does not tell: if it is empty, each node chooses.
func (r view) hideInLogOptions(options map[string]string) map[string]string {
	options = maps.Clone(options)
	for key := range options {
		if r.id.HidesData() && !confine.BuiltInLogOption(key) {
			options[key] = hidden
		}
	}
	return options
}

func (r view) hideInLogDriver(d *swarm.Driver) *swarm.Driver {
	if d == nil || !r.id.HidesData() {
		return d
	}
	return &swarm.Driver{Name: d.Name, Options: r.hideInLogOptions(d.Options)}
}

func (r view) hideInCluster(c swarm.ClusterInfo) swarm.ClusterInfo {
	c.Spec.TaskDefaults.LogDriver = r.hideInLogDriver(c.Spec.TaskDefaults.LogDriver)
	return c
}

func (r view) hideInVolume(v volume.Volume) volume.Volume {
	v.Options = r.hideInOptions(v.Driver, v.Options)
	if v.ClusterVolume == nil || !r.id.HidesData() {
		return v
	}
	c := *v.ClusterVolume
	if c.Info != nil {
		c.Info = new(*c.Info)
		c.Info.VolumeContext = r.hideInOptions(v.Driver, c.Info.VolumeContext)
	}
	c.PublishStatus = each(c.PublishStatus, func(p *volume.PublishStatus) *volume.PublishStatus {
		return &volume.PublishStatus{NodeID: p.NodeID, State: p.State, PublishContext: r.hideInOptions(v.Driver, p.PublishContext)}
	})
	if mode := c.Spec.AccessMode; mode != nil && mode.MountVolume != nil {
		flags := each(mode.MountVolume.MountFlags, func(flag string) string { return password.ReplaceAllString(flag, "${1}"+hidden) })
		c.Spec.AccessMode = new(*mode)
		c.Spec.AccessMode.MountVolume = &volume.TypeMount{FsType: mode.MountVolume.FsType, MountFlags: flags}
	}
	v.ClusterVolume = &c
	return v
}

func (r view) hideInMount(m mount.Mount) mount.Mount {
	if m.VolumeOptions != nil && m.VolumeOptions.DriverConfig != nil {
		o, driver := *m.VolumeOptions, *m.VolumeOptions.DriverConfig
		driver.Options = r.hideInOptions(driver.Name, driver.Options)
		o.DriverConfig, m.VolumeOptions = &driver, &o
	}
	return m
}

func (r view) hideInContainer(c container.InspectResponse) container.InspectResponse {
	if r.id.HidesData() && c.Config != nil {
		config := *c.Config
		config.Env, c.Config = withoutValues(config.Env), &config
		c = maskContainer(c)
	}
	if r.id.HidesData() && c.HostConfig != nil {
		hc := *c.HostConfig
		hc.LogConfig.Config = r.hideInLogOptions(hc.LogConfig.Config)
		hc.Mounts, c.HostConfig = each(hc.Mounts, r.hideInMount), &hc
	}
	if !r.id.Role.Includes(logs) && c.State != nil && c.State.Health != nil {
		state, health := *c.State, *c.State.Health
		health.Log = each(health.Log, func(run *container.HealthcheckResult) *container.HealthcheckResult {
			without := *run
			without.Output = hidden
			return &without
		})
		state.Health, c.State = &health, &state
	}
	return c
}

func (r view) hideInTaskSpec(t swarm.TaskSpec) swarm.TaskSpec {
	t.LogDriver = r.hideInLogDriver(t.LogDriver)
	if r.id.HidesData() && t.ContainerSpec != nil {
		cs := *t.ContainerSpec
		cs.Env, cs.Mounts, t.ContainerSpec = withoutValues(cs.Env), each(cs.Mounts, r.hideInMount), &cs
	}
	return t
}

func (r view) hideInTask(t swarm.Task) swarm.Task {
	t.Spec = r.hideInTaskSpec(t.Spec)
	if r.id.HidesData() {
		t = maskTask(t)
	}
	if !r.id.Role.Includes(logs) {
		t.Status.Err, _, _ = strings.Cut(t.Status.Err, statustext.LastCheck)
	}
	return t
}

func (r view) hideInServiceSpec(spec swarm.ServiceSpec) swarm.ServiceSpec {
	spec.TaskTemplate = r.hideInTaskSpec(spec.TaskTemplate)
	if r.id.HidesData() {
		return references.Mask(spec)
	}
	return spec
}

func (r view) hideInService(s swarm.Service) swarm.Service {
	s.Spec = r.hideInServiceSpec(s.Spec)
	if s.PreviousSpec != nil {
		s.PreviousSpec = new(r.hideInServiceSpec(*s.PreviousSpec))
	}
	if s.UpdateStatus != nil && !r.id.Role.Includes(logs) {
		status := *s.UpdateStatus
		status.Message, _, _ = strings.Cut(status.Message, "\n") // the further lines are the log of a hook; see cluster.Hook
		s.UpdateStatus = &status
	}
	return s
}

func (r view) hideInConfig(c swarm.Config) swarm.Config {
	if r.id.HidesData() || !r.id.Owns(c.Spec.Labels) {
		c.Spec.Data = nil
	}
	return c
}

// hideInPlugin hides the variables and arguments of a plugin, which may have credentials for all stacks' data. A plugin
// that was created on a host may have them as its defaults.
func hideInPlugin(p plugin.Plugin) plugin.Plugin {
	hideAll := func(args []string) []string { return each(args, func(string) string { return hidden }) }
	p.Settings.Env, p.Settings.Args, p.Config.Args.Value = withoutValues(p.Settings.Env), hideAll(p.Settings.Args), hideAll(p.Config.Args.Value)
	p.Config.Env = each(p.Config.Env, func(e plugin.Env) plugin.Env {
		if e.Value != nil {
			e.Value = new(hidden)
		}
		return e
	})
	return p
}

func (r view) hideInUsage(u system.DiskUsage) system.DiskUsage {
	if u.VolumeUsage != nil {
		volumes := *u.VolumeUsage
		volumes.Items, u.VolumeUsage = each(volumes.Items, r.hideInVolume), &volumes
	}
	if u.ContainerUsage != nil {
		containers := *u.ContainerUsage
		containers.Items, u.ContainerUsage = each(containers.Items, r.hideInSummary), &containers
	}
	if u.BuildCacheUsage != nil {
		cache := *u.BuildCacheUsage
		cache.Items, u.BuildCacheUsage = each(cache.Items, func(c build.CacheRecord) build.CacheRecord {
			c.Description = r.hideAssignments(c.Description)
			return c
		}), &cache
	}
	return u
}
