package translate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// fitSeal changes what a sealed stack cannot have and its services do not need: names without the stack's prefix, fixed
// subnets, ports that nobody outside uses, and the host's time zone. The managers refuse the rest.
func (t *translator) fitSeal() {
	t.stack.Paths = slices.DeleteFunc(t.stack.Paths, func(p compose.Path) bool { return cluster.IsTimeZone(p.Name) })
	networks := map[string]string{}
	for i := range t.stack.Networks {
		n := &t.stack.Networks[i]
		t.addPrefix("network", &n.Name, networks)
		if n.IPAM != nil && len(n.IPAM.Config) > 0 {
			n.IPAM.Config = nil
			t.warn("network %s gets an automatic subnet, because the stack is sealed", n.Name)
		}
	}
	secrets, configs, publishers := map[string]string{}, map[string]string{}, map[string]string{}
	for i := range t.stack.Secrets {
		t.addPrefix("secret", &t.stack.Secrets[i].Name, secrets)
	}
	for i := range t.stack.Configs {
		t.addPrefix("config", &t.stack.Configs[i].Name, configs)
	}
	for i := range t.stack.Services {
		s := &t.stack.Services[i]
		task := &s.Spec.TaskTemplate
		task.ContainerSpec.Mounts = slices.DeleteFunc(task.ContainerSpec.Mounts, func(m mount.Mount) bool {
			if cluster.IsTimeZone(m.Source) {
				t.warn("service %s does not get the host's time zone, because the stack is sealed: set the variable TZ", s.Name)
			}
			return cluster.IsTimeZone(m.Source)
		})
		for j, at := range task.Networks {
			task.Networks[j].Target = cmp.Or(networks[at.Target], at.Target)
		}
		for _, ref := range task.ContainerSpec.Secrets {
			ref.SecretName = cmp.Or(secrets[ref.SecretName], ref.SecretName)
		}
		for _, ref := range task.ContainerSpec.Configs {
			ref.ConfigName = cmp.Or(configs[ref.ConfigName], ref.ConfigName)
		}
		t.fitPorts(s, publishers)
	}
}

// fitPorts removes the published ports that the seal does not allow. It warns of those that no outside client needs, and
// adds an obstacle for each other one. publishers has the services of the obstacles so far, by port and protocol.
func (t *translator) fitPorts(s *compose.Service, publishers map[string]string) {
	var disallowed []swarm.PortConfig
	for _, p := range cmp.Or(s.Spec.EndpointSpec, &swarm.EndpointSpec{}).Ports {
		// The gateway sends requests to the port in the label or, without that, to the target of the first published TCP port.
		routed := s.Spec.Labels[labels.HTTPHost] != "" && p.Protocol != network.UDP &&
			cmp.Or(s.Spec.Labels[labels.HTTPPort], fmt.Sprint(cmp.Or(targetPorts(s)...))) == fmt.Sprint(p.TargetPort)
		key := fmt.Sprint(p.PublishedPort, p.Protocol)
		switch other := publishers[key]; {
		case slices.Contains(t.Seal.Ports, uint16(p.PublishedPort)):
			continue
		case p.PublishedPort == 0:
			t.warn("service %s: port %d is not published, because a sealed stack has no random ports", s.Name, p.TargetPort)
		case isLocal(s, p):
			t.warn("service %s: port %d is not published at 127.0.0.1, because the stack is sealed. To reach it, run: skep port-forward %s %d",
				s.Name, p.PublishedPort, s.Spec.Name, p.TargetPort)
			if advice := t.siteAdvice(s, p); advice != "" && s.Build != nil {
				t.warn("the stack has no URL. If the service %s is its site, %s", s.Name, advice)
			}
		case routed && s.Spec.Labels[labels.PublishSources] == "":
			s.Spec.Labels[labels.HTTPPort] = fmt.Sprint(p.TargetPort) // the gateway can no longer infer it from the ports
			t.warn("service %s: port %d is not published, because its host name replaces it in a sealed stack", s.Name, p.PublishedPort)
		case other != "" && other != s.Name:
			t.stack.Obstacles = append(t.stack.Obstacles, errs.Invalidf("the services %s and %s both publish the port %d: remove one of them, or its port",
				other, s.Name, p.PublishedPort))
		default:
			publishers[key] = s.Name
			t.stack.Obstacles = append(t.stack.Obstacles, t.portObstacle(s, p))
		}
		disallowed = append(disallowed, p)
	}
	if disallowed != nil {
		unpublish(s, func(p swarm.PortConfig) bool { return slices.Contains(disallowed, p) })
	}
}

// siteAdvice says how to put a port behind the gateway. It returns "" if the stack has a site, or the port is not the
// service's likeliest for HTTP.
func (t *translator) siteAdvice(s *compose.Service, p swarm.PortConfig) string {
	ofDatabases := []uint32{1433, 3306, 5432, 5672, 6379, 11211, 27017}
	ports := slices.DeleteFunc(targetPorts(s), func(port uint32) bool { return slices.Contains(ofDatabases, port) })
	if p.TargetPort != cmp.Or(compose.WebPort(ports), cmp.Or(ports...)) ||
		slices.ContainsFunc(t.stack.Services, func(other compose.Service) bool { return len(hostsOf(&other)) > 0 }) {
		return ""
	}
	exact := slices.DeleteFunc(slices.Clone(t.Seal.HostNames), func(name string) bool { return strings.HasPrefix(name, "*") })
	return fmt.Sprintf("serve it by the gateway: skep stack set %s --host-name %s --http-service %s:%d",
		t.stack.Name, cmp.Or(cmp.Or(exact...), t.Stored.DefaultHost, "NAME"), s.Name, p.TargetPort)
}

// portObstacle returns the error for a port that the seal lacks, with the ways around it. The number of the rule is that
// in docs/operate/security.md.
func (t *translator) portObstacle(s *compose.Service, p swarm.PortConfig) error {
	stack := t.stack.Name
	ways := fmt.Sprintf("If only you and the stack need it, publish it at 127.0.0.1 or not at all, and use 'skep port-forward %s %d'.",
		s.Spec.Name, p.TargetPort)
	if advice := t.siteAdvice(s, p); advice != "" {
		ways = "If it is the site, " + advice + "\n  " + ways
	}
	if !slices.Contains([]uint32{80, 443}, p.PublishedPort) { // the gateway has those
		ways += fmt.Sprintf("\n  To open it to everyone, an admin runs: skep stack seal %s --port %d", stack, p.PublishedPort)
	}
	err := errs.Deniedf("service %s publishes the port %d, which the seal must have (rule 6).\n  %s", s.Spec.Name, p.PublishedPort, ways)
	text := fmt.Sprintf("service %s publishes the port %d, which the stack's seal does not allow", s.Name, p.PublishedPort)
	return compose.WithObstacle(err, cluster.Obstacle{
		Text: text, Needs: cluster.NeedsPort, Subject: fmt.Sprint(p.PublishedPort), Service: s.Name, Target: uint16(p.TargetPort),
	})
}

// addPrefix gives an object a name of the stack, and records the change in renamed.
func (t *translator) addPrefix(kind string, name *string, renamed map[string]string) {
	if old := *name; !strings.HasPrefix(old, t.stack.Name+"_") {
		*name = compose.Scoped(t.stack.Name, old)
		renamed[old] = *name
		t.stack.Explain(kind, *name, "name: %s gets the prefix of the sealed stack", old)
	}
}

// prefixVolumes gives the volumes of a sealed stack its prefix. They keep it after the seal is removed, since they have
// the data.
func (t *translator) prefixVolumes(s *compose.Service) error {
	exists := func(name string) bool {
		return slices.ContainsFunc(t.Volumes, func(v skepapi.NodeVolume) bool {
			return v.Name == name && v.Labels[compose.LabelStack] == t.stack.Name
		})
	}
	mounts := s.Spec.TaskTemplate.ContainerSpec.Mounts
	for i, m := range mounts {
		if !lacksPrefix(t.stack, m) {
			continue
		}
		switch name := compose.Scoped(t.stack.Name, m.Source); {
		case t.Seal == nil && (exists(m.Source) || !exists(name)):
		case t.Seal != nil && exists(m.Source) && !exists(name):
			return errs.Conflictf("service %s: a sealed stack cannot use the volume %s; to keep its data, run 'skep volume rename %[2]s %s'",
				s.Name, m.Source, name)
		default:
			mounts[i].Source = name
			t.explain(s, "volume %s: named %s, the name that a seal gives it", m.Source, name)
		}
	}
	return nil
}

// lacksPrefix reports whether a mount is a volume that a stack creates under a name without its prefix.
func lacksPrefix(stack *compose.Stack, m mount.Mount) bool {
	return m.Type == mount.TypeVolume && m.Source != "" && m.VolumeOptions != nil && m.VolumeOptions.Labels[compose.LabelStack] == stack.Name &&
		!strings.HasPrefix(m.Source, stack.Name+"_") && !strings.HasPrefix(m.Source, "{{")
}

// NeedsVolumes reports whether the translation of a stack reads Facts.Volumes.
func NeedsVolumes(stack *compose.Stack) bool {
	return len(stack.Paths) > 0 || slices.ContainsFunc(stack.Services, func(s compose.Service) bool {
		return slices.ContainsFunc(cluster.MountsOf(&s.Spec), func(m mount.Mount) bool { return lacksPrefix(stack, m) })
	})
}
