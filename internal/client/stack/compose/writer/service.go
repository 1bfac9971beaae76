package writer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/references"
	"github.com/skep-dev/skep/internal/specs/template"
)

// service returns the fields of a service, and declares the objects that it uses.
func (w *writer) service(key string, spec swarm.ServiceSpec) mapping {
	spec = w.withStandIns(key, spec)
	spec.TaskTemplate.ContainerSpec = template.Rewrite(spec.TaskTemplate.ContainerSpec, forFile)
	t, c := spec.TaskTemplate, spec.TaskTemplate.ContainerSpec
	dns, health := cmp.Or(c.DNSConfig, &swarm.DNSConfig{}), cmp.Or(c.Healthcheck, &container.HealthConfig{})
	logging, security := cmp.Or(t.LogDriver, &swarm.Driver{}), securityOptions(c.Privileges)
	networks, networkExtension := w.attachments(key, t.Networks)
	volumes, tmpfs, ignored := w.mounts(key, c.Mounts)
	secrets, configs := w.references(key, c)
	extension := present(
		field{"group_add", unique(c.Groups)}, field{"dns_opt", unique(dns.Options)}, field{"oom_score_adj", c.OomScoreAdj},
		field{"memswap_limit", memoryAndSwap(t.Resources)}, field{"networks", networkExtension},
		field{"healthcheck", present(field{"start_interval", health.StartInterval})},
	)
	ignored = slices.Concat(ignored, paths(present(field{"security_opt", security}, field{"tmpfs", tmpfs})), paths(extension))
	for _, all := range []map[string]string{spec.Labels, c.Labels} {
		for _, label := range slices.Sorted(maps.Keys(serviceLabels(all))) {
			if strings.HasPrefix(label, "skep.") {
				ignored = append(ignored, "the label "+label)
			}
		}
	}
	if len(ignored) > 0 {
		w.note("service %s: Docker ignores %s.", key, strings.Join(ignored, ", "))
	}
	if compose.Job(&spec) {
		w.note("service %s: Docker 20.10 cannot deploy jobs, and refuses the file.", key)
	}
	return present(
		field{"image", c.Image}, field{"entrypoint", c.Command}, field{"command", c.Args}, field{"working_dir", c.Dir},
		field{"user", c.User}, field{"hostname", c.Hostname}, field{"environment", w.environment(key, c.Env)},
		field{"labels", pairs(userLabels(c.Labels))}, field{"ports", w.ports(key, spec.EndpointSpec)},
		field{"networks", networks}, field{"volumes", volumes}, field{"tmpfs", tmpfs},
		field{"configs", configs}, field{"secrets", secrets},
		field{"healthcheck", present(
			field{"test", health.Test}, field{"interval", health.Interval}, field{"timeout", health.Timeout},
			field{"retries", health.Retries}, field{"start_period", health.StartPeriod},
		)},
		field{"init", c.Init}, field{"tty", c.TTY}, field{"stdin_open", c.OpenStdin}, field{"read_only", c.ReadOnly},
		field{"stop_signal", c.StopSignal}, field{"stop_grace_period", c.StopGracePeriod},
		field{"dns", unique(dns.Nameservers)}, field{"dns_search", unique(dns.Search)}, field{"extra_hosts", hosts(c.Hosts)},
		field{"cap_add", unique(c.CapabilityAdd)}, field{"cap_drop", unique(c.CapabilityDrop)}, field{"security_opt", security},
		field{"sysctls", pairs(c.Sysctls)}, field{"ulimits", ulimits(c.Ulimits)},
		field{"logging", present(field{"driver", logging.Name}, field{"options", w.visibleOptions(key+" logging", logging.Options)})},
		field{"deploy", deploy(spec)}, field{compose.Extension, extension},
	)
}

func forFile(_ references.Place, text string) string { return template.ForFile(text) }

func (w *writer) environment(service string, env []string) any {
	all := map[string]any{}
	for _, e := range env {
		name, value, has := strings.Cut(e, "=")
		if all[name] = w.visible(service, name, value); !has {
			all[name] = nil
			w.note("service %s: the variable %s has no value, so a deploy takes it from your shell if it is set there.",
				service, name)
		}
	}
	return pairs(all)
}

func (w *writer) ports(service string, e *swarm.EndpointSpec) (out []any) {
	var seen []swarm.PortConfig
	for _, p := range cmp.Or(e, &swarm.EndpointSpec{}).Ports {
		if p.Name != "" {
			w.note("service %s: the file cannot have the name %s of port %d.", service, p.Name, p.TargetPort)
		}
		if slices.ContainsFunc(seen, func(q swarm.PortConfig) bool { return p.Compare(q) == 0 }) {
			w.note("service %s: the file cannot have port %d twice.", service, p.TargetPort)
			continue
		}
		seen = append(seen, p)
		if p.PublishedPort != 0 && p.PublishMode != swarm.PortConfigPublishModeHost {
			short := fmt.Sprintf("%d:%d/%s", p.PublishedPort, p.TargetPort, cmp.Or(p.Protocol, "tcp"))
			out = append(out, strings.TrimSuffix(short, "/tcp"))
			continue
		}
		out = append(out, present(
			field{"target", p.TargetPort}, field{"published", p.PublishedPort}, field{"protocol", p.Protocol},
			field{"mode", p.PublishMode},
		))
	}
	return out
}

// attachments returns the networks of a service, and their fields that Docker 20.10 refuses.
func (w *writer) attachments(service string, all []swarm.NetworkAttachmentConfig) (networks, extension mapping) {
	for _, a := range all {
		name := cmp.Or(w.NetworkNames[a.Target], a.Target)
		key, aliases, extra := w.network(name), a.Aliases, present(field{"driver_opts", sorted(a.DriverOpts)})
		switch last := len(aliases) - 1; {
		case !userDefined(name):
		case last >= 0 && aliases[last] == service: // a deploy adds the service's name as the last alias
			aliases = aliases[:last]
		default:
			extra.put("use_service_name_alias", false)
		}
		networks.put(key, present(field{"aliases", unique(aliases)}))
		extension.set(key, extra)
	}
	return networks, extension
}

// references returns the secrets and configs of a container.
func (w *writer) references(service string, c *swarm.ContainerSpec) (secrets, configs []any) {
	for _, ref := range c.Secrets {
		if ref.File != nil {
			secrets = append(secrets, reference(w.declare("secrets", ref.SecretName, nil), *ref.File))
		}
	}
	for _, ref := range c.Configs {
		if ref.Runtime != nil {
			w.note("service %s: the file cannot have the config %s as a credential spec.", service, ref.ConfigName)
		}
		if ref.File != nil {
			configs = append(configs, reference(w.config(ref.ConfigName), swarm.SecretReferenceFileTarget(*ref.File)))
		}
	}
	return secrets, configs
}

func reference(key string, f swarm.SecretReferenceFileTarget) mapping {
	m := mapping{{"source", key}, {"target", f.Name}}
	for _, id := range []field{{"uid", f.UID}, {"gid", f.GID}} {
		if id.value != "0" {
			m.set(id.key, id.value)
		}
	}
	if f.Mode != 0o444 {
		m.put("mode", f.Mode)
	}
	return m
}

// hosts converts lines of /etc/hosts to extra_hosts.
func hosts(lines []string) (out []string) {
	for _, line := range lines {
		words := strings.Fields(line)
		for i := 1; i < len(words); i++ {
			out = append(out, words[i]+":"+words[0])
		}
	}
	return unique(out)
}

func ulimits(all []*container.Ulimit) mapping {
	byName := map[string]mapping{}
	for _, u := range all {
		byName[u.Name] = mapping{{"soft", u.Soft}, {"hard", u.Hard}}
	}
	return sorted(byName)
}

func securityOptions(p *swarm.Privileges) (out []string) {
	if p == nil {
		return nil
	}
	if p.NoNewPrivileges {
		out = append(out, "no-new-privileges=true")
	}
	if c := p.SELinuxContext; c != nil {
		if c.Disable {
			out = append(out, "label=disable")
		}
		for _, f := range present(field{"user", c.User}, field{"role", c.Role}, field{"type", c.Type}, field{"level", c.Level}) {
			out = append(out, fmt.Sprintf("label=%s:%s", f.key, f.value))
		}
	}
	switch s := cmp.Or(p.Seccomp, &swarm.SeccompOpts{}); {
	case s.Mode == swarm.SeccompModeDefault:
		out = append(out, "seccomp=builtin")
	case s.Mode == swarm.SeccompModeUnconfined:
		out = append(out, "seccomp=unconfined")
	case s.Mode == swarm.SeccompModeCustom && compose.InlineProfile(string(s.Profile)): // other text would be read as a path
		out = append(out, "seccomp="+string(s.Profile))
	}
	switch cmp.Or(p.AppArmor, &swarm.AppArmorOpts{}).Mode {
	case swarm.AppArmorModeDefault:
		out = append(out, "apparmor=docker-default")
	case swarm.AppArmorModeDisabled:
		out = append(out, "apparmor=unconfined")
	}
	return out
}
