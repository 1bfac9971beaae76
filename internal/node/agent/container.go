package agent

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// request converts a task to a request to create its container, with Docker's meaning of every field. If the
// task uses an unsupported feature, the error names it.
func request(t *nodeapi.WantedTask, img Image, nets map[string]*nodeapi.WantedNetwork, node *swarm.NodeDescription) (engine.CreateRequest, error) {
	req := engine.CreateRequest{Name: t.Name, Swarm: true}
	cs := t.Spec.ContainerSpec
	if err := checkSupported(cs); err != nil {
		return req, err
	}
	data := templateDataOf(t, node)
	cfg, err := config(t, img, data)
	if err != nil {
		return req, err
	}
	host, err := hostConfig(t, data)
	if err != nil {
		return req, err
	}
	if err := grantPrivileges(host, t, node); err != nil {
		return req, err
	}
	cfg.ExposedPorts, host.PortBindings, err = ports(t.HostPorts, t.Publishing)
	if err != nil {
		return req, err
	}
	mode, endpoints, pinned := attachments(t, nets, cfg.Hostname)
	host.NetworkMode = mode
	if t.IsGateway() {
		host.UsernsMode = "host" // a remapped root could not bind the ports of the host
		host.OomScoreAdj = cmp.Or(host.OomScoreAdj, cluster.OOMScoreGateway)
		host.CPUShares = gatewayCPUShares
	}
	req.Request = container.CreateRequest{Config: cfg, HostConfig: host, NetworkingConfig: &network.NetworkingConfig{EndpointsConfig: endpoints}}
	req.Origin, err = origin(t, &req.Request, data)
	req.Origin.Networks = pinned
	return req, err
}

// checkSupported returns an error if the spec uses a feature that Linux does not have.
func checkSupported(cs *swarm.ContainerSpec) error {
	if p := cs.Privileges; p != nil && p.CredentialSpec != nil {
		return errs.NotImplementedf("credential specs are only supported on Windows")
	}
	return nil
}

// config returns the container's Config, with its templates expanded.
func config(t *nodeapi.WantedTask, img Image, f *templateData) (*container.Config, error) {
	cs := t.Spec.ContainerSpec
	env, err := f.env(cs.Env)
	if err != nil {
		return nil, err
	}
	if labels.Parse(img.Labels).EnvTemplates {
		imageEnv, err := f.env(img.Env)
		if err != nil {
			return nil, fmt.Errorf("image %s: %w", cs.Image, err)
		}
		env = append(imageEnv, env...)
	}
	env = append(env, genericEnv(t.Generic)...)
	hostname, err := f.expand(cs.Hostname)
	if err != nil {
		return nil, fmt.Errorf("expanding hostname failed: %w", err)
	}
	containerLabels, err := f.labels(t)
	if err != nil {
		return nil, err
	}
	c := &container.Config{
		Image: cs.Image, Env: env, Hostname: hostname, Labels: containerLabels, User: cs.User, WorkingDir: cs.Dir,
		Tty: cs.TTY, OpenStdin: cs.OpenStdin, StopSignal: cs.StopSignal, StopTimeout: grace(t), Healthcheck: cs.Healthcheck,
		Cmd: cs.Args, StdinOnce: startedByClient(t),
	}
	if len(cs.Command) > 0 {
		c.Entrypoint = cs.Command
	}
	keepCommand(c, t, img)
	setPassword(c, t, img)
	return c, nil
}

// setPassword makes the container of a database from `skep stack add` take its password from its variable.
func setPassword(c *container.Config, t *nodeapi.WantedTask, img Image) {
	c.Cmd = dbpassword.WithoutArgument(t.Spec.ContainerSpec).Args

	server := dbpassword.ServerOf(t.ServiceLabels, t.Spec.ContainerSpec)
	if server == nil {
		return
	}

	command := c.Cmd
	if len(command) == 0 {
		command = img.Cmd
	}
	if entrypoint, command := server.Entrypoint(img.Entrypoint, command); entrypoint != nil {
		c.Entrypoint, c.Cmd = entrypoint, command
	}
}

// genericEnv returns the variables that list the generic resources assigned to a task:
// DOCKER_RESOURCE_GPU=UUID1,UUID2, or a count.
func genericEnv(resources []swarm.GenericResource) (env []string) {
	values := map[string][]string{}
	for _, r := range resources {
		if p := r.NamedResourceSpec; p != nil {
			values[p.Kind] = append(values[p.Kind], p.Value)
		} else if p := r.DiscreteResourceSpec; p != nil {
			values[p.Kind] = append(values[p.Kind], strconv.FormatInt(p.Value, 10))
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(values)) {
		env = append(env, "DOCKER_RESOURCE_"+strings.ToUpper(kind)+"="+strings.Join(values[kind], ","))
	}
	return env
}

// labels returns the container labels of the spec, and the labels that identify the task, service and node.
func (f *templateData) labels(t *nodeapi.WantedTask) (all map[string]string, err error) {
	all = maps.Clone(t.Spec.ContainerSpec.Labels)
	if labels.Parse(all).LabelTemplates {
		if all, err = f.values(all); err != nil {
			return nil, fmt.Errorf("expanding container labels failed: %w", err)
		}
	}
	if all == nil {
		all = map[string]string{}
	}
	all[cluster.LabelTask] = ""
	all[cluster.LabelTaskID] = t.ID
	all[cluster.LabelTaskName] = t.Name
	all[cluster.LabelNodeID] = t.NodeID
	all[cluster.LabelServiceID] = t.ServiceID
	all[cluster.LabelServiceName] = t.ServiceName
	if labels.Parse(t.ServiceLabels).ShareData { // for package dbguard
		all[labels.ShareData] = "true"
	}
	if masks := t.ServiceLabels[labels.StackReferences]; masks != "" { // for the role read
		all[labels.StackReferences] = masks
	}
	if from := t.Publishing.From(); len(from) > 0 { // for host-mode ports, which the engine publishes
		words := make([]string, len(from))
		for i, f := range from {
			words[i] = f.String()
		}
		all[labels.PublishSources] = strings.Join(words, ",")
	}
	return all, nil
}

func hostConfig(t *nodeapi.WantedTask, f *templateData) (*container.HostConfig, error) {
	cs := t.Spec.ContainerSpec
	hostMounts := slices.DeleteFunc(slices.Clone(cs.Mounts), func(m mount.Mount) bool { return m.Type == mount.TypeCluster }) // stepRun.volumes adds those
	mounts, err := f.mounts(hostMounts)
	if err != nil {
		return nil, err
	}
	h := &container.HostConfig{
		Mounts: mounts, GroupAdd: cs.Groups, ReadonlyRootfs: cs.ReadOnly, Init: cs.Init, Isolation: cs.Isolation,
		Sysctls: cs.Sysctls, CapAdd: cs.CapabilityAdd, CapDrop: cs.CapabilityDrop, ExtraHosts: extraHosts(cs.Hosts),
		SecurityOpt: securityOpts(cs.Privileges), OomScoreAdj: int(cs.OomScoreAdj), LogConfig: logConfig(t),
		Resources: resources(t.Spec.Resources),
	}
	h.Ulimits = cs.Ulimits
	if d := cs.DNSConfig; d != nil {
		h.DNS, h.DNSSearch, h.DNSOptions = d.Nameservers, d.Search, d.Options
	}
	return h, nil
}

// extraHosts converts lines of hosts(5) to name:address.
func extraHosts(lines []string) []string {
	var all []string
	for _, l := range lines {
		fields := strings.Fields(l)
		for i := 1; i < len(fields); i++ {
			all = append(all, fields[i]+":"+fields[0])
		}
	}
	return all
}

func securityOpts(p *swarm.Privileges) []string {
	if p == nil {
		return nil
	}
	var opts []string
	if p.NoNewPrivileges {
		opts = append(opts, "no-new-privileges=true")
	}
	if s := p.SELinuxContext; s != nil {
		for _, o := range [][2]string{{"user", s.User}, {"role", s.Role}, {"type", s.Type}, {"level", s.Level}} {
			if o[1] != "" {
				opts = append(opts, "label="+o[0]+":"+o[1])
			}
		}
		if s.Disable {
			opts = append(opts, "label=disable")
		}
	}
	if s := p.Seccomp; s != nil {
		switch s.Mode {
		case swarm.SeccompModeUnconfined:
			opts = append(opts, "seccomp=unconfined")
		case swarm.SeccompModeCustom:
			opts = append(opts, "seccomp="+string(s.Profile))
		}
	}
	if p.AppArmor != nil && p.AppArmor.Mode == swarm.AppArmorModeDisabled {
		opts = append(opts, "apparmor=unconfined")
	}
	return opts
}

func logConfig(t *nodeapi.WantedTask) container.LogConfig {
	d := t.Spec.LogDriver
	if d == nil {
		d = t.LogDriver
	}
	if d == nil {
		return container.LogConfig{}
	}
	return container.LogConfig{Type: d.Name, Config: d.Options}
}

func resources(r *swarm.ResourceRequirements) container.Resources {
	var c container.Resources
	if r == nil {
		return c
	}
	if l := r.Limits; l != nil {
		c.Memory, c.NanoCPUs = l.MemoryBytes, l.NanoCPUs
		if l.Pids > 0 {
			pids := l.Pids
			c.PidsLimit = &pids
		}
	}
	if r.Reservations != nil {
		c.MemoryReservation = r.Reservations.MemoryBytes
	}
	if r.SwapBytes != nil {
		c.MemorySwap = *r.SwapBytes
		// SwapBytes is the swap alone, whereas MemorySwap is memory plus swap. A negative value means unlimited.
		if c.MemorySwap >= 0 && c.Memory > 0 {
			c.MemorySwap = c.Memory + min(c.MemorySwap, math.MaxInt64-c.Memory)
		}
	}
	c.MemorySwappiness = r.MemorySwappiness
	return c
}

// ports converts host-mode ports to the engine's port bindings. Without a published port, any free port is
// bound. Without an address, all addresses are bound.
func ports(wanted []swarm.PortConfig, publishing *cluster.Publishing) (network.PortSet, network.PortMap, error) {
	exposed, bindings := network.PortSet{}, network.PortMap{}
	for _, p := range wanted {
		port, ok := network.PortFrom(uint16(p.TargetPort), network.IPProtocol(p.Protocol))
		if !ok || p.TargetPort == 0 || p.TargetPort > math.MaxUint16 || p.PublishedPort > math.MaxUint16 {
			return nil, nil, errs.Invalidf("invalid port %d:%d/%s", p.PublishedPort, p.TargetPort, p.Protocol)
		}
		exposed[port] = struct{}{}
		b := network.PortBinding{}
		if p.PublishedPort != 0 {
			b.HostPort = fmt.Sprint(p.PublishedPort)
		}
		addrs := publishing.Where(p)
		for _, b.HostIP = range addrs {
			bindings[port] = append(bindings[port], b)
		}
		if len(addrs) == 0 {
			bindings[port] = append(bindings[port], b)
		}
	}
	return exposed, bindings, nil
}

// attachments returns the network mode and the endpoints of a task. pinned maps each key of endpoints to the ID or name
// of the network that it must refer to. As in Docker, a task without networks is attached to the default bridge.
func attachments(t *nodeapi.WantedTask, nets map[string]*nodeapi.WantedNetwork, hostname string) (
	mode container.NetworkMode, endpoints map[string]*network.EndpointSettings, pinned map[string]string) {
	mode, modeIsIngress := container.NetworkMode(network.NetworkDefault), true // true, so that the first network replaces it
	endpoints, pinned = map[string]*network.EndpointSettings{}, map[string]string{}
	for _, at := range t.Networks {
		n := nets[at.NetworkID]
		name := n.ID
		ep := &network.EndpointSettings{Aliases: at.Aliases, DriverOpts: driverOpts(t.Spec.Networks, at.NetworkID)}
		if t.Author.HostnameSpoofs(hostname, n.Labels) { // then the hostname is not a DNS name in this network
			opts := map[string]string{}
			maps.Copy(opts, ep.DriverOpts)
			opts[cluster.OptNoHostname], ep.DriverOpts = "true", opts
		}
		if n.Driver != overlay {
			name = n.Name // a local network of the host
			if n.ConfigFrom != "" {
				ep.Aliases = append(slices.Clone(at.Aliases), t.ServiceName) // the service name resolves on this host only
			}
		} else if at.Addr.IsValid() {
			ep.IPAMConfig = &network.EndpointIPAMConfig{IPv4Address: at.Addr}
		}
		endpoints[name], pinned[name] = ep, name
		if n.ConfigFrom != "" { // the host may have another network of that name
			pinned[name] = n.ID
		}
		// The mode is the first network other than ingress, or ingress if there is no other.
		if modeIsIngress {
			mode, modeIsIngress = container.NetworkMode(name), n.Ingress
		}
	}
	if mode.IsHost() || mode.IsNone() {
		return mode, nil, pinned
	}
	return mode, endpoints, pinned
}

// driverOpts returns the driver options of a service's attachment to a network.
func driverOpts(attachments []swarm.NetworkAttachmentConfig, id string) map[string]string {
	i := slices.IndexFunc(attachments, func(n swarm.NetworkAttachmentConfig) bool { return n.Target == id })
	if i < 0 {
		return nil
	}
	return attachments[i].DriverOpts
}
