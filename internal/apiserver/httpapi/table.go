package httpapi

import (
	"net/http"
	"slices"
)

// handler answers one request. If it returns an error before the first byte of the answer, the
// error becomes the answer.
type handler func(w http.ResponseWriter, r *http.Request) error

// route is a row of the API's table. The router is built from these rows, and wrap applies the
// limits of a row before its handler runs.
type route struct {
	pattern string // as in http.ServeMux, without the version; "{name...}" may be followed by one more element
	effect  effect
	class   class
	maxJSON int64 // bytes; 0: no JSON is read. The data of a stream is not limited
	serve   handler
}

// effect says whether a route changes the host or the swarm. Some routes that read return secrets:
// join tokens, the unlock key, a backup.
type effect int

const (
	reads effect = iota
	writes
)

func (e effect) String() string { return [...]string{"read", "write"}[e] }

// class decides which limits apply to a route.
type class int

const (
	quick     class = iota
	listing         // of each list, only a few are processed at a time
	slow            // may wait for containers, plugins, registries or other hosts
	streaming       // lasts as long as the client likes, which may pause reading for a day
	classes         // the number of classes
)

func (c class) String() string { return [...]string{"quick", "list", "slow", "stream"}[c] }

// The maximum sizes of JSON. The data of a secret or config is less than 2 MB in base64, and the
// request for a container with thousands of published ports has a similar size.
const (
	tiny = 4 << 10  // a few options
	spec = 64 << 10 // the settings of most objects
	huge = 4 << 20  // containers, services, secrets and configs
)

// routes returns the complete table of the API. All other paths answer 404.
func (s *Server) routes() []route {
	rights := accessHandlers{s.Grants, s.Sockets, s.Events}
	return slices.Concat(s.hostRoutes(), s.clusterRoutes(), rights.routes(), absentRoutes())
}

// hostRoutes returns the routes that concern this host.
func (s *Server) hostRoutes() []route {
	system := systemHandlers{&s.Host, s.Engine, s.Images, s.memberInfo}
	usage := usageHandlers{s.Engine, s.Images, s.Volumes, s.Builds}
	events := eventHandlers{s.Events}
	doctor := doctorHandlers{&s.Host, s.Doctor, s.guard}
	history := historyHandlers{s.Usage}
	debug := debugHandlers{&s.Host}
	plugins := pluginHandlers{&s.Host, s.ManagedPlugins}
	managed := managedPluginHandlers{s.ManagedPlugins}
	images := imageHandlers{s.Images}
	registries := registryHandlers{s.Images, s.SwarmImages, func() bool { return s.Control != nil && isManager(s.Control()) }, s.Stacks}
	builds := buildHandlers{s.Builds, s.Log}
	volumes := volumeHandlers{s.Volumes, controlPart(s, func(c Control) ClusterVolumes { return c.Volumes }), s.memberInfo}
	borrowed := borrowedHandlers{s.Borrowed}
	networks := networkHandlers{s.Networks, s.Engine}
	return slices.Concat(
		system.routes(), usage.routes(), events.routes(), doctor.routes(), history.routes(), debug.routes(), plugins.routes(),
		managed.routes(), s.onAllNodes(s.containerRoutes()),
		images.routes(), registries.routes(), s.onBuildNodes(builds.routes()), volumes.routes(), borrowed.routes(), networks.routes(),
	)
}

// containerRoutes returns the routes that concern containers.
func (s *Server) containerRoutes() []route {
	containers := containerHandlers{s.Engine, s.Host.Unified}
	streams := streamHandlers{s.Engine, s.Log}
	files := fileHandlers{s.Engine}
	ports := portHandlers{s.Engine}
	execs := execHandlers{s.Engine}
	return slices.Concat(containers.routes(), streams.routes(), files.routes(), ports.routes(), execs.routes())
}

// clusterRoutes returns the routes that concern the swarm.
func (s *Server) clusterRoutes() []route {
	swarm := swarmHandlers{
		s.Member, controlPart(s, func(c Control) Cluster { return c.Swarm }), controlPart(s, func(c Control) Proposals { return c.Proposals }),
	}
	nodes := nodeHandlers{controlPart(s, func(c Control) Nodes { return c.Nodes })}
	services := serviceHandlers{controlPart(s, func(c Control) Services { return c.Services }), s.Logs, s.SwarmImages}
	jobs := jobHandlers{controlPart(s, func(c Control) Jobs { return c.Jobs })}
	gateway := gatewayHandlers{s.Gateway}
	data := dataHandlers{s.Data}
	alerts := alertHandlers{s.Alerts}
	stacks := stackHandlers{s.Stacks, s}
	builds := sealedBuildHandlers{s.Builds, s.Stacks, s.newForwarder().transport}
	plugins := swarmPluginHandlers{s.SwarmPlugins, s.ManagedPlugins}
	disks := diskHandlers{s.Disks}
	dryRuns := dryRunHandlers{s.Grants, s.Data, s.Alerts, s.Stacks, s.GitDeploys}
	projects := projectHandlers{controlPart(s, func(Control) SwarmImages { return s.SwarmImages }), s.Disks}
	tasks := taskHandlers{controlPart(s, func(c Control) Tasks { return c.Tasks }), s.Logs}
	return slices.Concat(
		swarm.routes(), nodes.routes(), services.routes(), jobs.routes(), gateway.routes(), data.routes(), tasks.routes(),
		disks.routes(), projects.routes(), alerts.routes(), stacks.routes(), gitDeployRoutes(s.GitDeploys), builds.routes(), plugins.routes(),
		rebootRoutes(s.Reboots), dryRuns.routes(),
		secretRoutes(controlPart(s, func(c Control) Secrets { return c.Secrets })),
		configRoutes(controlPart(s, func(c Control) Configs { return c.Configs })),
	)
}

// isManager takes the results of Server.Control, and reports whether this node is a manager.
func isManager(_ Control, err error) bool { return err == nil }
