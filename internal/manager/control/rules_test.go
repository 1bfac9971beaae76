package control

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// edit changes a spec that meets all rules.
type edit = func(*swarm.ServiceSpec)

func inTask(change func(*swarm.TaskSpec)) edit {
	return func(s *swarm.ServiceSpec) { change(&s.TaskTemplate) }
}

func inContainer(change func(*swarm.ContainerSpec)) edit {
	return func(s *swarm.ServiceSpec) { change(s.TaskTemplate.ContainerSpec) }
}

func inUpdates(change func(*swarm.UpdateConfig)) edit {
	return func(s *swarm.ServiceSpec) {
		s.UpdateConfig = &swarm.UpdateConfig{}
		change(s.UpdateConfig)
	}
}

func withLimits(r swarm.ResourceRequirements) edit {
	return func(s *swarm.ServiceSpec) { s.TaskTemplate.Resources = &r }
}

func withPorts(ports ...swarm.PortConfig) edit {
	return func(s *swarm.ServiceSpec) { s.EndpointSpec = &swarm.EndpointSpec{Ports: ports} }
}

func inNetworks(networks ...swarm.NetworkAttachmentConfig) edit {
	return func(s *swarm.ServiceSpec) { s.TaskTemplate.Networks = networks }
}

func withHealth(h container.HealthConfig) edit {
	return inContainer(func(c *swarm.ContainerSpec) { c.Healthcheck = &h })
}

func withMounts(mounts ...mount.Mount) edit {
	return inContainer(func(c *swarm.ContainerSpec) { c.Mounts = mounts })
}

func withPlacement(p swarm.Placement) edit {
	return inTask(func(t *swarm.TaskSpec) { t.Placement = &p })
}

// labelled sets labels of the service: a name, its value, a name and so on.
func labelled(pairs ...string) edit {
	return func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{}
		for i := 0; i < len(pairs); i += 2 {
			s.Labels[pairs[i]] = pairs[i+1]
		}
	}
}

func containerLabelled(name, value string) edit {
	return inContainer(func(c *swarm.ContainerSpec) { c.Labels = map[string]string{name: value} })
}

func both(edits ...edit) edit {
	return func(s *swarm.ServiceSpec) {
		for _, e := range edits {
			e(s)
		}
	}
}

func reservedGeneric(kind string, n int64) edit {
	return withLimits(swarm.ResourceRequirements{Reservations: &swarm.Resources{GenericResources: []swarm.GenericResource{
		{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: kind, Value: n}},
	}}})
}

func secretRefs(refs ...*swarm.SecretReference) edit {
	return inContainer(func(c *swarm.ContainerSpec) { c.Secrets = refs })
}

func secretAs(id, file string) *swarm.SecretReference {
	return &swarm.SecretReference{SecretID: id, SecretName: id, File: &swarm.SecretReferenceFileTarget{Name: file}}
}

func configRefs(refs ...*swarm.ConfigReference) edit {
	return inContainer(func(c *swarm.ContainerSpec) { c.Configs = refs })
}

func configAs(id, file string) *swarm.ConfigReference {
	return &swarm.ConfigReference{ConfigID: id, ConfigName: id, File: &swarm.ConfigReferenceFileTarget{Name: file}}
}

// ruleCase has a spec that breaks one rule, and a similar one that meets it.
type ruleCase struct {
	rule   string
	broken edit
	want   string // the error
	met    edit
}

const (
	inv         = "rpc error: code = InvalidArgument desc = "
	hostPublish = swarm.PortConfigPublishModeHost
)

// ruleCases are in the order of serviceRules.
func ruleCases() []ruleCase {
	return slices.Concat(taskCases(), labelAndLimitCases(), containerCases(), modeAndPortCases(), labelCases(), conflictCases())
}

func taskCases() []ruleCase {
	return []ruleCase{
		{"runtime", inTask(func(t *swarm.TaskSpec) { t.ContainerSpec = nil }), "mismatched Runtime and *Spec fields", inTask(func(t *swarm.TaskSpec) { t.Runtime = "container" })},
		{"runtime", inTask(func(t *swarm.TaskSpec) { t.Runtime = "vm" }), "unsupported runtime", inTask(func(t *swarm.TaskSpec) { t.Runtime = "" })},
		{"mount type and propagation", withMounts(mount.Mount{Type: "disk"}), `invalid MountType: "disk"`, withMounts(mount.Mount{Type: "bind"})},
		{"mount type and propagation", withMounts(mount.Mount{Type: "bind", BindOptions: &mount.BindOptions{Propagation: "up"}}), `invalid MountPropagation: "up"`,
			withMounts(mount.Mount{Type: "bind", BindOptions: &mount.BindOptions{Propagation: "rslave"}})},
		{"restart condition", inTask(func(t *swarm.TaskSpec) { t.RestartPolicy = &swarm.RestartPolicy{Condition: "never"} }), `invalid RestartCondition: "never"`,
			inTask(func(t *swarm.TaskSpec) { t.RestartPolicy = &swarm.RestartPolicy{Condition: "none"} })},
		{"one mode", func(s *swarm.ServiceSpec) {
			s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}, GlobalJob: &swarm.GlobalJob{}}
		}, "must specify only one service mode", func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} }},
		{"update failure action and order", inUpdates(func(u *swarm.UpdateConfig) { u.FailureAction = "stop" }), "unrecognized update failure action stop", inUpdates(func(u *swarm.UpdateConfig) { u.FailureAction = "pause" })},
		{"update failure action and order", inUpdates(func(u *swarm.UpdateConfig) { u.Order = "random" }), "unrecognized update order random", inUpdates(func(u *swarm.UpdateConfig) { u.Order = "start-first" })},
		{"resolution mode", func(s *swarm.ServiceSpec) { s.EndpointSpec = &swarm.EndpointSpec{Mode: "dns"} }, `invalid resolution mode: "dns"`,
			func(s *swarm.ServiceSpec) { s.EndpointSpec = &swarm.EndpointSpec{Mode: "dnsrr"} }},
		{"port protocol and publish mode", withPorts(swarm.PortConfig{Protocol: "icmp"}), "invalid protocol value: icmp", withPorts(swarm.PortConfig{Protocol: "SCTP"})},
		{"port protocol and publish mode", withPorts(swarm.PortConfig{PublishMode: "mesh"}), `invalid publish mode value: "mesh"`, withPorts(swarm.PortConfig{PublishMode: hostPublish})},
	}
}

func labelAndLimitCases() []ruleCase {
	named := func(name string) edit { return func(s *swarm.ServiceSpec) { s.Name = name } }
	limits := func(l swarm.Limit) edit { return withLimits(swarm.ResourceRequirements{Limits: &l}) }
	reservations := func(r swarm.Resources) edit { return withLimits(swarm.ResourceRequirements{Reservations: &r}) }
	restart := func(p swarm.RestartPolicy) edit { return inTask(func(t *swarm.TaskSpec) { t.RestartPolicy = &p }) }
	attempts := func(n uint64) edit { return restart(swarm.RestartPolicy{MaxAttempts: &n}) }
	constraints := func(n int) edit {
		return withPlacement(swarm.Placement{Constraints: slices.Repeat([]string{"node.role==worker"}, n)})
	}
	return []ruleCase{
		{"name", named(""), inv + "meta: name must be provided", named("a")},
		{"name", named("a b"), inv + "name must be valid as a DNS name component", named("a_b")},
		{"name", named(strings.Repeat("a", 64)), inv + "name must be 63 characters or fewer", named(strings.Repeat("a", 63))},
		{"labels", labelled("", "x"), inv + `the label ""="x" is not valid`, labelled("x", "")},
		{"labels", labelled("x", strings.Repeat("a", maxLabels)), inv + "labels of 262145 bytes are more than 262144", labelled("x", strings.Repeat("a", maxLabels-1))},
		{"values of labels", labelled("skep.fence", "1"), inv + `the label skep.fence: "1" is not valid. Valid values: Duration, 1s to 24h. Example: 30s`, labelled("skep.fence", "1s")},
		{"values of labels", labelled("skep.rebalance", "0"), inv + `the label skep.rebalance: "0" is not valid. Valid values: 1 to 1000. Example: 2`, labelled("skep.rebalance", "1")},
		{"values of labels", containerLabelled("skep.pid", "1"), inv + `ContainerSpec: the label skep.pid: "1" is not valid. Valid values: host. Example: host`, containerLabelled("skep.pid", "host")},
		{"secrets as variables", labelled("skep.secret.env", "A=db"), inv + "the label skep.secret.env has A=db, but no secret of the service is to be db (--secret source=NAME,target=db)",
			both(labelled("skep.secret.env", "A=db"), secretRefs(secretAs("key", "db")))},
		{"links", labelled("skep.link", "/db=/data/db"), inv + "the label skep.link: /data/db must lie in a volume that the service mounts",
			both(labelled("skep.link", "/db=/data/db"), withMounts(mount.Mount{Type: mount.TypeVolume, Source: "data", Target: "/data"}))},
		{"swap", withLimits(swarm.ResourceRequirements{SwapBytes: ptr(int64(1))}), inv + "You should always set the Memory limit when using Memoryswap limit, see usage",
			withLimits(swarm.ResourceRequirements{SwapBytes: ptr(int64(1)), Limits: &swarm.Limit{MemoryBytes: 4 << 20}})},
		{"swappiness", withLimits(swarm.ResourceRequirements{MemorySwappiness: ptr(int64(101))}), inv + "Invalid value: 101, valid memory swappiness range is 0-100", withLimits(swarm.ResourceRequirements{MemorySwappiness: ptr(int64(-1))})},
		{"limits", limits(swarm.Limit{NanoCPUs: 1}), inv + "invalid cpu value 1e-09: Must be at least 0.001", limits(swarm.Limit{NanoCPUs: 1e6})},
		{"limits", limits(swarm.Limit{MemoryBytes: 1}), inv + "invalid memory value 1: Must be at least 4MiB", limits(swarm.Limit{MemoryBytes: 4 << 20})},
		{"limit of processes", limits(swarm.Limit{Pids: -1}), inv + "invalid pids value -1: Must not be negative", limits(swarm.Limit{Pids: 1})},
		{"generic resources", reservedGeneric("gpu", 0), inv + "invalid argument for resource gpu: 0", reservedGeneric("gpu", 1)},
		{"reservations", reservations(swarm.Resources{MemoryBytes: 1}), inv + "invalid memory value 1: Must be at least 4MiB", reservations(swarm.Resources{MemoryBytes: 4 << 20})},
		{"reservations within limits", withLimits(swarm.ResourceRequirements{Limits: &swarm.Limit{MemoryBytes: 4 << 20}, Reservations: &swarm.Resources{MemoryBytes: 8 << 20}}),
			inv + "invalid memory reservation: 8MiB are more than the limit of 4MiB", withLimits(swarm.ResourceRequirements{Limits: &swarm.Limit{MemoryBytes: 4 << 20}, Reservations: &swarm.Resources{MemoryBytes: 4 << 20}})},
		{"reservations within limits", withLimits(swarm.ResourceRequirements{Limits: &swarm.Limit{NanoCPUs: 1e9}, Reservations: &swarm.Resources{NanoCPUs: 2e9}}),
			inv + "invalid cpu reservation: 2 are more than the limit of 1", withLimits(swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: 2e9}})},
		{"restart delay and window", restart(swarm.RestartPolicy{Delay: ptr(-time.Second)}), inv + "TaskSpec: restart-delay cannot be negative", restart(swarm.RestartPolicy{Delay: new(time.Duration)})},
		{"restart delay and window", restart(swarm.RestartPolicy{Window: ptr(maxDuration + 1)}),
			inv + "TaskSpec: restart-window cannot be longer than 87600h0m0s", restart(swarm.RestartPolicy{Window: ptr(maxDuration)})},
		{"restart attempts", attempts(1 << 31), inv + "TaskSpec: restart-max-attempts cannot be larger than 2147483647", attempts(1<<31 - 1)},
		{"tasks on a node", withPlacement(swarm.Placement{MaxReplicas: 1 << 31}), inv + "TaskSpec: replicas-max-per-node cannot be larger than 2147483647", withPlacement(swarm.Placement{MaxReplicas: 1})},
		{"number of placement rules", constraints(257), inv + "TaskSpec: 257 placement rules are more than 256", constraints(256)},
		{"constraints", withPlacement(swarm.Placement{Constraints: []string{"x"}}), "rpc error: code = Unknown desc = constraint expected one operator from ==, !=", constraints(1)},
		{"placement preferences", withPlacement(swarm.Placement{Preferences: []swarm.PlacementPreference{{}}}), inv + "a placement preference without a spread means nothing",
			withPlacement(swarm.Placement{Preferences: []swarm.PlacementPreference{{Spread: &swarm.SpreadOver{SpreadDescriptor: "node.id"}}}})},
	}
}

func containerCases() []ruleCase {
	image := func(ref string) edit { return inContainer(func(c *swarm.ContainerSpec) { c.Image = ref }) }
	score := func(n int64) edit { return inContainer(func(c *swarm.ContainerSpec) { c.OomScoreAdj = n }) }
	host := func(name string) edit { return inContainer(func(c *swarm.ContainerSpec) { c.Hostname = name }) }
	env := func(e string) edit { return inContainer(func(c *swarm.ContainerSpec) { c.Env = []string{e} }) }
	privileges := func(p swarm.Privileges) edit { return inContainer(func(c *swarm.ContainerSpec) { c.Privileges = &p }) }
	ulimit := func(name string) edit {
		return inContainer(func(c *swarm.ContainerSpec) { c.Ulimits = []*container.Ulimit{{Name: name}} })
	}
	grace := func(d time.Duration) edit {
		return inContainer(func(c *swarm.ContainerSpec) { c.StopGracePeriod = &d })
	}
	at := func(target string) mount.Mount { return mount.Mount{Type: "tmpfs", Target: target} }
	return []ruleCase{
		{"image", image(""), inv + "ContainerSpec: image reference must be provided", image("a")},
		{"image", image("A"), inv + `ContainerSpec: "A" is not a valid repository/tag`, image("a:A")},
		{"ulimits", ulimit(""), inv + "ContainerSpec: malformed ulimit", ulimit("nofile")},
		{"OOM score", score(1001), inv + "ContainerSpec: Invalid value 1001, range for oom score adj is [-1000, 1000]", score(-1000)},
		{"hostname", host("a\n"), inv + `ContainerSpec: the hostname "a\n" holds a control character`, host("a")},
		{"hostname", host(strings.Repeat("a", 65)), inv + `ContainerSpec: invalid hostname "` + strings.Repeat("a", 65) + `": its 65 characters are more than the 64 a host's name can have`, host("{{" + strings.Repeat("a", 65))},
		{"zero bytes", env("A=\x00"), inv + "ContainerSpec: no word of a command, variable, path, user or group may hold a zero byte", env("A=0")},
		{"zero bytes", withMounts(at("\x00")), inv + "ContainerSpec: no word of a command, variable, path, user or group may hold a zero byte", withMounts(at("/"))},
		{"seccomp mode", privileges(swarm.Privileges{Seccomp: &swarm.SeccompOpts{Mode: "off"}}), inv + `ContainerSpec: unknown seccomp mode "off"`, privileges(swarm.Privileges{Seccomp: &swarm.SeccompOpts{Mode: "unconfined"}})},
		{"AppArmor mode", privileges(swarm.Privileges{AppArmor: &swarm.AppArmorOpts{Mode: "off"}}), inv + `ContainerSpec: unknown AppArmor mode "off"`, privileges(swarm.Privileges{AppArmor: &swarm.AppArmorOpts{Mode: "disabled"}})},
		{"mount points", withMounts(at("/a"), at("/a")), inv + "ContainerSpec: duplicate mount point: /a", withMounts(at("/a"), at("/b"))},
		{"stop grace period", grace(-1), inv + "TaskSpec: stop-grace-period cannot be negative", grace(0)},
		{"templates", host("{{.Bogus}}"), inv + `expanding hostname failed: template: expansion:1:2: executing "expansion" at <.Bogus>: can't evaluate field Bogus in type *template.Context`, host("{{.Task.ID}}")},
		{"health check times", withHealth(container.HealthConfig{Interval: 1}), inv + "ContainerSpec: Interval in HealthConfig cannot be less than 1ms", withHealth(container.HealthConfig{Interval: time.Millisecond})},
		{"health check times", withHealth(container.HealthConfig{StartPeriod: maxDuration + 1}),
			inv + "ContainerSpec: StartPeriod in HealthConfig cannot be longer than 87600h0m0s", withHealth(container.HealthConfig{StartPeriod: maxDuration})},
		{"health check retries", withHealth(container.HealthConfig{Retries: -1}), inv + "ContainerSpec: Retries in HealthConfig cannot be negative", withHealth(container.HealthConfig{Retries: 1})},
		{"health check test", withHealth(container.HealthConfig{Test: []string{"CMD"}}), `Test in Healthcheck has no command after "CMD"`, withHealth(container.HealthConfig{Test: []string{"CMD", "true"}})},
	}
}

func modeAndPortCases() []ruleCase {
	job := func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}} }
	replicas := func(n uint64) edit {
		return func(s *swarm.ServiceSpec) { s.Mode.Replicated = &swarm.ReplicatedService{Replicas: &n} }
	}
	completions := func(n uint64) edit {
		return func(s *swarm.ServiceSpec) { s.Mode.ReplicatedJob = &swarm.ReplicatedJob{TotalCompletions: &n} }
	}
	roundRobin := func(p swarm.PortConfig) edit {
		return func(s *swarm.ServiceSpec) {
			s.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR, Ports: []swarm.PortConfig{p}}
		}
	}
	return []ruleCase{
		{"no updates of jobs", both(job, inUpdates(func(*swarm.UpdateConfig) {})), inv + "Jobs may not have an update config", job},
		{"update settings", inUpdates(func(u *swarm.UpdateConfig) { u.Delay = -1 }), inv + "TaskSpec: update-delay cannot be negative", inUpdates(func(u *swarm.UpdateConfig) { u.Delay = 1 })},
		{"update settings", inUpdates(func(u *swarm.UpdateConfig) { u.Monitor = maxDuration + 1 }),
			inv + "TaskSpec: update-monitor cannot be longer than 87600h0m0s", inUpdates(func(u *swarm.UpdateConfig) { u.Monitor = maxDuration })},
		{"update settings", inUpdates(func(u *swarm.UpdateConfig) { u.MaxFailureRatio = 2 }), inv + "TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1", inUpdates(func(u *swarm.UpdateConfig) { u.MaxFailureRatio = 1 })},
		{"update settings", inUpdates(func(u *swarm.UpdateConfig) { u.Parallelism = 1 << 31 }), inv + "TaskSpec: update-parallelism cannot be larger than 2147483647", inUpdates(func(u *swarm.UpdateConfig) { u.Parallelism = 1 })},
		{"port numbers", withPorts(swarm.PortConfig{}), inv + "EndpointSpec: the port 0:0 is not between 1 and 65535", withPorts(swarm.PortConfig{TargetPort: 65535})},
		{"port numbers", roundRobin(swarm.PortConfig{TargetPort: 80}), inv + "EndpointSpec: port published with ingress mode can't be used with dnsrr mode", roundRobin(swarm.PortConfig{TargetPort: 80, PublishMode: hostPublish})},
		{"port numbers", withPorts(swarm.PortConfig{TargetPort: 1, PublishedPort: 1}, swarm.PortConfig{TargetPort: 2, PublishedPort: 1}), inv + "EndpointSpec: duplicate published ports provided",
			withPorts(swarm.PortConfig{TargetPort: 1, PublishedPort: 1}, swarm.PortConfig{TargetPort: 2, PublishedPort: 1, Protocol: network.UDP})},
		{"rights", labelled("skep.pid", "host"), inv + "skep.pid is a label of the container (--container-label), not of the service", containerLabelled("skep.pid", "host")},
		{"replicas", replicas(maxReplicas + 1), inv + "Number of replicas must not be larger than 1000000", replicas(maxReplicas)},
		{"tasks of a job", completions(maxReplicas + 1), inv + "Number of a job's tasks must not be larger than 1000000", completions(maxReplicas)},
	}
}

func labelCases() []ruleCase {
	isolation := func(i container.Isolation) edit {
		return inContainer(func(c *swarm.ContainerSpec) { c.Isolation = i })
	}
	published := withPorts(swarm.PortConfig{TargetPort: 80, PublishedPort: 9000})
	job := func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}} }
	reserved := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: 1e8}}
	}
	return []ruleCase{
		{"names of skep's labels", labelled("skep.bogus", "1"), inv + "there is no label skep.bogus on the service (--label)", labelled("bogus", "1")},
		{"unsupported options", isolation("hyperv"), "isolation other than default (--isolation) is not built yet", isolation("default")},
		{"unsupported options", withMounts(mount.Mount{Type: "npipe"}), "a mount of type npipe (--mount) is not built yet", withMounts(mount.Mount{Type: "bind"})},
		{"schedule", labelled("skep.schedule", "@daily"), inv + "a service with a schedule must be a job (--mode replicated-job or global-job), or have a restart policy with the condition none or on-failure",
			both(labelled("skep.schedule", "@daily"), job)},
		{"schedule", labelled("skep.schedule.late", "2h"), inv + "the label skep.schedule.late needs a schedule: skep.schedule (--schedule)", func(*swarm.ServiceSpec) {}},
		{"commands around updates", both(labelled("skep.hook.pre-update", "migrate"), job),
			inv + "a job or a service with a schedule cannot have a command before or after updates (skep.hook.pre-update, skep.hook.post-update)", labelled("skep.hook.pre-update", "migrate")},
		{"commands around updates", labelled("skep.hook.timeout", "1m"),
			inv + "the label skep.hook.timeout has no effect without skep.hook.pre-update (--pre-update) or skep.hook.post-update (--post-update)", labelled("skep.hook.timeout", "1m", "skep.hook.post-update", "true")},
		{"followed image", both(labelled("skep.follow", "true"), job), inv + "a job can follow its image only if it has a schedule (skep.schedule): each update would run it", labelled("skep.follow", "true")},
		{"followed image", both(labelled("skep.follow", "1h"), inContainer(func(c *swarm.ContainerSpec) { c.Image = "localhost:5000/web@sha256:" + strings.Repeat("a", 64) })),
			inv + "the image localhost:5000/web@sha256:" + strings.Repeat("a", 64) + " has no tag to follow",
			both(labelled("skep.follow", "1h"), inContainer(func(c *swarm.ContainerSpec) { c.Image = "localhost:5000/web:1@sha256:" + strings.Repeat("a", 64) }))},
		{"followed image", labelled("skep.follow.age", "24h"), inv + "the label skep.follow.age has no effect without skep.follow (--follow)", func(*swarm.ServiceSpec) {}},
		{"scaling", labelled("skep.scale", "2..10"), inv + "the label skep.scale needs a target: skep.scale.cpu (--scale-cpu), skep.scale.memory (--scale-memory) or skep.scale.requests (--scale-requests)",
			both(labelled("skep.scale", "2..10", "skep.scale.cpu", "70%"), reserved)},
		{"scaling", labelled("skep.scale", "2..10", "skep.scale.cpu", "70%"), inv + "the label skep.scale.cpu is a part of the reservation, and the service has none (--reserve-cpu)", func(*swarm.ServiceSpec) {}},
		{"scaling", both(labelled("skep.scale.cpu", "70%"), reserved), inv + "the label skep.scale.cpu has no effect without skep.scale (--scale)", func(*swarm.ServiceSpec) {}},
		{"publishing labels", labelled("skep.publish.sources", "10.0.0.0/8"), inv + "the service publishes no port for the labels skep.publish.address and skep.publish.sources",
			both(labelled("skep.publish.sources", "10.0.0.0/8"), published)},
		{"rights on nodes", containerLabelled("skep.pid", "host"), "rpc error: code = FailedPrecondition desc = no node allows its tasks host: set the daemon's option --label skep.allow=host on a node", containerLabelled("skep.privileged", "true")},
	}
}

func conflictCases() []ruleCase {
	in := func(name string) swarm.NetworkAttachmentConfig { return swarm.NetworkAttachmentConfig{Target: name} }
	port := func(n uint32) edit { return withPorts(swarm.PortConfig{TargetPort: 80, PublishedPort: n}) }
	volume := func(source string) edit {
		return withMounts(mount.Mount{Type: mount.TypeCluster, Source: source, Target: "/data"})
	}
	withOption := func(name string) edit {
		at := in(name)
		at.DriverOpts = map[string]string{"com.docker.network.endpoint.ifname": "eth9"}
		return inNetworks(at)
	}
	runtime := configAs("page", "f")
	runtime.Runtime = &swarm.ConfigReferenceRuntimeTarget{}
	return []ruleCase{
		{"networks exist", inNetworks(in("nosuch")), "network nosuch not found", inNetworks(in("front"))},
		{"network attachments", inNetworks(in("ingress")), inv + `Service cannot be explicitly attached to the ingress network "ingress"`, inNetworks(in("front"))},
		{"network attachments", inNetworks(in("front"), in("front")), inv + `the service is attached to the network "front" more than once`, inNetworks(in("front"), in("host"))},
		{"network attachments", withOption("host"), inv + `tasks have no interface of their own in the network "host": it takes no options (--network driver-opt)`, withOption("front")},
		{"shared connections", labelled("skep.weight", "web=10"), inv + "the label skep.weight names the service itself: it names the one whose connections are shared", labelled("skep.weight", "other=10")},
		{"chosen addresses", labelled("skep.ip", "10.5.0.9"), inv + "the label skep.ip has 10.5.0.9, which is in none of the service's networks: give these a subnet (network create --subnet) and take one of its addresses",
			both(labelled("skep.ip", "10.5.0.9"), inNetworks(in("front")))},
		{"secret references", secretRefs(nil), inv + "malformed secret reference", secretRefs(secretAs("key", "a"))},
		{"secret references", secretRefs(secretAs("key", "")), inv + "malformed file secret reference, invalid secret target", secretRefs(secretAs("key", "a"))},
		{"secret references", secretRefs(secretAs("key", "a"), secretAs("pin", "a")), inv + "secret references 'key' and 'pin' have a conflicting target: 'a'", secretRefs(secretAs("key", "a"), secretAs("key", "b"))},
		{"config references", configRefs(nil), inv + "malformed config reference", configRefs(configAs("page", "a"))},
		{"config references", configRefs(runtime), "invalid Config: cannot set both File and Runtime", configRefs(configAs("page", "f"))},
		{"config references", configRefs(configAs("page", "")), inv + "malformed file config reference, invalid config target", configRefs(configAs("page", "a"))},
		{"secrets exist", secretRefs(secretAs("x", "a"), secretAs("y", "b")), inv + "secrets not found: x, y", secretRefs(secretAs("key", "a"))},
		{"configs exist", configRefs(configAs("x", "a")), inv + "config not found: x", configRefs(configAs("page", "a"))},
		{"cluster volumes", volume(""), inv + "ContainerSpec: a mount of a cluster volume needs its source (a volume, or group:GROUP) and its target", volume("data")},
		{"unique name", func(s *swarm.ServiceSpec) { s.Name = "other" }, "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service other already exists", func(s *swarm.ServiceSpec) { s.Name = "free" }},
		{"free ports", port(8080), inv + "port '8080' is already in use by service 'other' (other) as an ingress port", port(8081)},
	}
}

// swarmWithObjects returns a state with what the specs in ruleCases refer to.
func swarmWithObjects(t *testing.T, format uint32) *swarmOf {
	t.Helper()
	s := swarmIn(t, format)
	other := published(webSpec("other"), swarm.PortConfig{TargetPort: 80, PublishedPort: 8080})
	if err := normalize(&other); err != nil {
		t.Fatal(err)
	}
	node := *s.store.View().Node("m1")
	node.Description = &swarm.NodeDescription{Engine: swarm.EngineDescription{Labels: map[string]string{labels.Allow: "privileged"}}}
	s.propose(t, store.Nodes.Update(&node),
		store.Services.Create(&cluster.Service{ID: "other", Spec: &other}),
		store.Networks.Create(&cluster.Network{ID: "n1", Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: "front"}}, Subnet: netip.MustParsePrefix("10.5.0.0/24")}),
		store.Configs.Create(&cluster.Config{ID: "page", Spec: &swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "page"}}}))
	for _, name := range []string{"key", "pin"} {
		s.propose(t, store.Secrets.Create(&cluster.Secret{ID: name, Spec: &swarm.SecretSpec{Annotations: swarm.Annotations{Name: name}}}))
	}
	return s
}

// broken returns the errors of one rule for an edited spec.
func broken(t *testing.T, v store.View, rule string, self *cluster.Service, change edit) (errs []string) {
	t.Helper()
	spec := webSpec("web")
	change(&spec)
	if err := normalize(&spec); err != nil {
		t.Fatal(err)
	}
	d := &draft{v: v, spec: &spec, self: self}
	d.resolveNetworks()
	for _, r := range serviceRules {
		if r.name == rule {
			r.check(d)
		}
	}
	for _, err := range d.violations {
		errs = append(errs, err.Error())
	}
	return errs
}

// TestRulesForServices breaks and meets each rule, and checks that the cases follow the order of
// the rules.
func TestRulesForServices(t *testing.T) {
	v := swarmWithObjects(t, store.Format).store.View()
	var order []string
	for _, c := range ruleCases() {
		if got := broken(t, v, c.rule, nil, c.broken); !slices.Equal(got, []string{c.want}) {
			t.Errorf("rule %s, violating spec:\ngot  %q\nwant %q", c.rule, got, c.want)
		}
		if got := broken(t, v, c.rule, nil, c.met); got != nil {
			t.Errorf("rule %s, valid spec: got %q, want no violation", c.rule, got)
		}
		order = append(order, c.rule)
	}
	special := []string{"options of containers", "objects of other clients", "ingress network",
		"host names", "gateway", "same name", "same mode"} // see the tests below
	var rules []string
	for _, r := range serviceRules {
		if slices.Contains(rules, r.name) {
			t.Errorf("two rules are called %q", r.name)
		}
		if !slices.Contains(special, r.name) {
			rules = append(rules, r.name)
		}
	}
	if order = slices.Compact(order); !slices.Equal(order, rules) {
		t.Errorf("rules without a case, or in another order\ncases %q\nrules %q", order, rules)
	}
}

// TestRulesThatDependOnTheSwarm covers rules that are broken only in some swarms or by updates.
func TestRulesThatDependOnTheSwarm(t *testing.T) {
	now := swarmWithObjects(t, store.Format)
	bare := swarmWithObjects(t, store.Format)
	for _, n := range bare.store.View().Networks() {
		if n.Spec.Ingress {
			bare.propose(t, store.Networks.Delete(n))
		}
	}
	self := now.store.View().Service("other")
	renamed := func(s *swarm.ServiceSpec) { s.Name = "other" }
	global := func(s *swarm.ServiceSpec) { s.Mode.Global = &swarm.GlobalService{} }
	mesh := withPorts(swarm.PortConfig{TargetPort: 80, PublishedPort: 9000})
	for _, c := range []struct {
		rule     string
		in       *swarmOf
		self     *cluster.Service
		broken   edit
		want     string
		metIn    *swarmOf
		metSelf  *cluster.Service
		metAfter edit
	}{
		{"ingress network", bare, nil, mesh, "rpc error: code = FailedPrecondition desc = service needs ingress network, but no ingress network is present (network create -d overlay --ingress ingress makes one)", now, nil, mesh},
		{"same name", now, self, func(*swarm.ServiceSpec) {}, "rpc error: code = Unimplemented desc = renaming services is not supported", now, self, renamed},
		{"same mode", now, self, global, "rpc error: code = Unimplemented desc = service mode change is not allowed", now, self, renamed},
	} {
		if got := broken(t, c.in.store.View(), c.rule, c.self, c.broken); !slices.Equal(got, []string{c.want}) {
			t.Errorf("rule %s, violating spec:\ngot  %q\nwant %q", c.rule, got, c.want)
		}
		if got := broken(t, c.metIn.store.View(), c.rule, c.metSelf, c.metAfter); got != nil {
			t.Errorf("rule %s, valid spec: got %q, want no violation", c.rule, got)
		}
	}
}
