package control

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// predefined marks the networks that represent predefined networks of the hosts.
const predefined = cluster.LabelPredefined

// resolveNetworks replaces the names of networks in a spec by their ids. Networks that do not
// exist keep their name.
func (d *draft) resolveNetworks() {
	t := &d.spec.TaskTemplate
	t.Networks = slices.Clone(t.Networks)
	for i := range t.Networks {
		if n, err := findNetwork(d.v, t.Networks[i].Target); err == nil && !isNone(t.Networks[i]) {
			t.Networks[i].Target = n.ID
		}
	}
}

// checkAttachments checks how the tasks are attached to the networks that exist.
func (d *draft) checkAttachments() {
	seen := map[string]bool{}
	for _, at := range d.spec.TaskTemplate.Networks {
		if isNone(at) {
			d.checkNone(at)
			continue
		}
		n, err := findNetwork(d.v, at.Target)
		if err != nil {
			continue
		}
		if n.Spec.Ingress {
			d.add(invalid("Service cannot be explicitly attached to the ingress network %q", n.Spec.Name))
		}
		d.add(checkEndpointOptions(n, at.DriverOpts))
		if seen[n.ID] {
			d.add(invalid("the service is attached to the network %q more than once", n.Spec.Name))
		}
		seen[n.ID] = true
		d.checkHostNetworkPorts(n)
	}
}

// isNone reports whether an attachment is to the network none, for which the swarm has no object.
func isNone(at swarm.NetworkAttachmentConfig) bool { return at.Target == network.NetworkNone }

// checkNone refuses what tasks cannot have with only a loopback interface.
func (d *draft) checkNone(at swarm.NetworkAttachmentConfig) {
	switch {
	case len(d.spec.TaskTemplate.Networks) > 1:
		d.add(invalid(`the network "none" cannot be combined with other networks`))
	case len(portsOf(d.spec)) > 0 || cluster.Shares(d.spec):
		d.add(invalid(`tasks in the network "none" get no connections: remove the published ports and the label %s`, labels.Weight))
	case len(at.Aliases)+len(at.DriverOpts) > 0:
		d.add(invalid(`the network "none" takes no aliases or options`))
	}
}

// checkEndpointOptions checks the driver options of an attachment.
func checkEndpointOptions(n *cluster.Network, opts map[string]string) error {
	if len(opts) > 0 && (n.Driver() == "host" || n.Driver() == "null") {
		return invalid("tasks have no interface of their own in the network %q: it takes no options (--network driver-opt)", n.Spec.Name)
	}
	if _, err := cluster.ReadEndpointOptions(opts); err != nil {
		return fmt.Errorf("network %q (--network driver-opt): %w", n.Spec.Name, err)
	}
	return nil
}

// checkHostNetworkPorts refuses published ports that cannot work because the tasks use the network
// of their host.
func (d *draft) checkHostNetworkPorts(n *cluster.Network) {
	if n.Driver() != "host" {
		return
	}
	for _, p := range portsOf(d.spec) {
		// The port of such a task is the one on which it listens. Publishing it only keeps two
		// tasks off the same node.
		if !cluster.HostPort(p) || p.PublishedPort != p.TargetPort {
			d.add(invalid("port %d:%d cannot be published from the network %q: tasks listen on their host's own ports there, so that no task would answer; leave it out, or publish it with mode=host,published=%d,target=%d",
				p.PublishedPort, p.TargetPort, n.Spec.Name, p.TargetPort, p.TargetPort))
		}
	}
}

// checkSecretReferences checks the form of references to secrets, and that no two secrets are
// the same file.
func (d *draft) checkSecretReferences() {
	files := map[string]string{}
	for _, r := range d.container().Secrets {
		switch {
		case r == nil || r.SecretID == "" || r.SecretName == "":
			d.add(invalid("malformed secret reference"))
		case r.File == nil || r.File.Name == "":
			d.add(invalid("malformed file secret reference, invalid secret target"))
		default:
			d.add(checkTarget("secret", r.SecretName, r.File.Name, files))
		}
	}
}

// checkConfigReferences does the same for configs.
func (d *draft) checkConfigReferences() {
	files := map[string]string{}
	for _, r := range d.container().Configs {
		switch {
		case r == nil || r.ConfigID == "" || r.ConfigName == "":
			d.add(invalid("malformed config reference"))
		case r.File != nil && r.Runtime != nil:
			d.add(errs.Invalidf("invalid Config: cannot set both File and Runtime"))
		case r.Runtime != nil:
		case r.File == nil || r.File.Name == "":
			d.add(invalid("malformed file config reference, invalid config target"))
		default:
			d.add(checkTarget("config", r.ConfigName, r.File.Name, files))
		}
	}
}

// checkTarget refuses a file that another secret or config has. files holds their names by file.
func checkTarget(noun, name, file string, files map[string]string) error {
	other, exists := files[file]
	files[file] = name
	if exists {
		return invalid("%s references '%s' and '%s' have a conflicting target: '%s'", noun, other, name, file)
	}

	return nil
}

// missingSecrets returns the names of the secrets in the spec that do not exist.
func (d *draft) missingSecrets() (names []string) {
	for _, r := range d.container().Secrets {
		if r != nil && r.SecretID != "" && store.Secrets.Get(d.v, r.SecretID) == nil {
			names = append(names, r.SecretName)
		}
	}
	return names
}

// missingConfigs returns the names of the configs in the spec that do not exist.
func (d *draft) missingConfigs() (names []string) {
	for _, r := range d.container().Configs {
		if r != nil && r.ConfigID != "" && store.Configs.Get(d.v, r.ConfigID) == nil {
			names = append(names, r.ConfigName)
		}
	}
	return names
}

// missing returns the error for secrets or configs that do not exist; nil if there are none.
func missing(noun string, names []string) error {
	switch len(names) {
	case 0:
		return nil
	case 1:
		return invalid("%s not found: %s", noun, names[0])
	}
	return invalid("%ss not found: %s", noun, strings.Join(names, ", "))
}

// checkPortConflicts refuses ports that another service has published. Two services can publish
// the same port in host mode, since their tasks can run on different nodes.
func (d *draft) checkPortConflicts() {
	if len(portsOf(d.spec)) == 0 {
		return
	}
	publishing, err := cluster.PublishingOf(d.spec.Labels)
	if err != nil { // checkPublishing has reported it
		return
	}
	for _, s := range d.v.Services() {
		if d.self != nil && s.ID == d.self.ID {
			continue
		}
		d.checkPortsOf(publishing, s, s.Spec, keptPorts(s))
		if s.Hook.Before() {
			d.checkPortsOf(publishing, s, s.Hook.Next, nil)
		}
	}
}

// keptPorts returns the ports that a service was given, without those that the allocator is about to take back because its
// new spec does not have them.
func keptPorts(s *cluster.Service) []swarm.PortConfig {
	if s.Allocated == s.SpecVersion || s.AllocErr != "" {
		return s.Ports
	}
	return slices.DeleteFunc(slices.Clone(s.Ports), func(given swarm.PortConfig) bool {
		return !slices.ContainsFunc(portsOf(s.Spec), func(p swarm.PortConfig) bool { return p.PublishedPort == 0 && p.TargetPort == given.TargetPort })
	})
}

// checkPortsOf compares the ports with those in a spec of another service, and with those that it was given.
func (d *draft) checkPortsOf(publishing *cluster.Publishing, s *cluster.Service, spec *swarm.ServiceSpec, assignedPorts []swarm.PortConfig) {
	ports := append(slices.Clip(assignedPorts), portsOf(spec)...)
	otherPublishing, _ := cluster.PublishingIn(s.OptionsOf(spec)) // checked when the spec was written
	for _, p := range portsOf(d.spec) {
		disjoint := func(q swarm.PortConfig) bool {
			return !cluster.AtOneAddress(publishing.Where(p), otherPublishing.Where(q))
		}
		d.addConflict(portConflict(p, s, slices.DeleteFunc(slices.Clone(ports), disjoint)))
	}
}

func portConflict(p swarm.PortConfig, s *cluster.Service, ports []swarm.PortConfig) error {
	for _, q := range ports {
		if p.PublishedPort == 0 || p.PublishedPort != q.PublishedPort || p.Protocol != q.Protocol {
			continue
		}
		if !cluster.HostPort(q) {
			return invalid("port '%d' is already in use by service '%s' (%s) as an ingress port", p.PublishedPort, s.Spec.Name, s.ID)
		}
		if !cluster.HostPort(p) {
			return invalid("port '%d' is already in use by service '%s' (%s) as a host-published port", p.PublishedPort, s.Spec.Name, s.ID)
		}
	}
	return nil
}

// checkUnused returns an error if services use the object.
func checkUnused[T any](v store.View, n *store.Noun[T], o *T) error {
	head := n.Head(o)
	var users []string
	for _, s := range v.Services() {
		uses := func(spec *swarm.ServiceSpec) bool {
			c := spec.TaskTemplate.ContainerSpec
			return c != nil && n.Used(c, head.ID)
		}
		if uses(s.Spec) || s.Hook.Before() && uses(s.Hook.Next) {
			users = append(users, s.Spec.Name)
		}
	}
	if n.Kind == store.KindSecret && gateways.UsesSecret(v, head.Name) {
		users = append(users, cluster.GatewayService)
	}
	slices.Sort(users)
	if len(users) == 0 && n.Kind == store.KindSecret {
		return checkUnusedByVolumes(v, head)
	}
	switch len(users) {
	case 0:
		return nil
	case 1:
		return invalid("%s '%s' is in use by the following service: %s", n.Name, head.Name, users[0])
	}
	return invalid("%s '%s' is in use by the following services: %s", n.Name, head.Name, strings.Join(users, ", "))
}

// checkPermissions refuses a service if no node allows the rights that its tasks ask for.
func (d *draft) checkPermissions() {
	rights, err := cluster.RightsOf(&d.spec.TaskTemplate)
	permissions := rights.Permissions()
	if err != nil || len(permissions) == 0 { // checkRights has reported the error
		return
	}
	if slices.ContainsFunc(d.v.Nodes(), func(n *cluster.Node) bool { return cluster.MissingPermission(n.Description, permissions) == "" }) {
		return
	}
	d.addConflict(precondition("no node allows its tasks %s: set the daemon's option --label %s=%s on a node",
		strings.Join(permissions, " and "), labels.Allow, strings.Join(permissions, ",")))
}
