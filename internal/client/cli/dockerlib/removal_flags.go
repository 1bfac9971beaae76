package dockerlib

import (
	"cmp"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// removalFlag describes a flag --*-rm of `service update`.
type removalFlag struct {
	name, noun string
	// match returns the entries of a spec that a value names, in the form that docker's flag takes.
	match func(s specParts, value string) []string
	// If mustMatch is set, a value that matches nothing is an error, and otherwise a warning. It is set where a misspelt
	// value would leave the tasks with access or in a place that the user meant to take from them.
	mustMatch bool
	advice    string // appended to the error
}

// removalFlags returns the flags. Docker's command checks --generic-resource-rm itself, and --publish-rm is in publish.go.
func removalFlags() []removalFlag {
	return []removalFlag{
		{name: "config-rm", noun: "config", match: matchConfigs, mustMatch: true},
		{name: "constraint-rm", noun: "constraint", match: matchConstraints, mustMatch: true},
		{name: "group-rm", noun: "group", match: matchGroups, mustMatch: true},
		{name: "host-rm", noun: "entry in /etc/hosts", match: matchHosts, mustMatch: true,
			advice: "; for a host name of the gateway, use --http-host-rm"},
		{name: "mount-rm", noun: "mount", match: matchMounts, mustMatch: true},
		{name: "network-rm", noun: "network", match: matchNetworks, mustMatch: true},
		{name: "secret-rm", noun: "secret", match: matchSecrets, mustMatch: true},

		{name: "container-label-rm", noun: "container label", match: matchContainerLabels},
		{name: "dns-option-rm", noun: "DNS option", match: matchDNSOptions},
		{name: "dns-rm", noun: "DNS server", match: matchDNSServers},
		{name: "dns-search-rm", noun: "search domain", match: matchSearchDomains},
		{name: "env-rm", noun: "variable", match: matchVariables},
		{name: "label-rm", noun: "label", match: matchLabels},
		{name: "placement-pref-rm", noun: "placement preference", match: matchPreferences},
		{name: "sysctl-rm", noun: "sysctl", match: matchSysctls},
		{name: "ulimit-rm", noun: "ulimit", match: matchUlimits},
	}
}

// specParts are the parts of a service's spec that have removable entries. No pointer is nil.
type specParts struct {
	labels    map[string]string
	networks  []swarm.NetworkAttachmentConfig
	placement *swarm.Placement
	container *swarm.ContainerSpec
	dns       *swarm.DNSConfig
}

func partsOf(s swarm.ServiceSpec) specParts {
	c := cmp.Or(s.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	return specParts{
		labels:    s.Labels,
		networks:  s.TaskTemplate.Networks,
		placement: cmp.Or(s.TaskTemplate.Placement, &swarm.Placement{}),
		container: c,
		dns:       cmp.Or(c.DNSConfig, &swarm.DNSConfig{}),
	}
}

// collect returns the keys of the entries for which key returns true.
func collect[T any](entries []T, key func(T) (string, bool)) (keys []string) {
	for _, entry := range entries {
		if k, matches := key(entry); matches {
			keys = append(keys, k)
		}
	}

	return keys
}

// isID reports whether value is an id, or at least as much of it as lists show. Less could be the name of another object.
func isID(value, id string) bool {
	const shortID = 12
	return value == id || len(value) >= shortID && strings.HasPrefix(id, value)
}

func matchSecrets(s specParts, value string) []string {
	return collect(s.container.Secrets, func(r *swarm.SecretReference) (string, bool) {
		return r.SecretName, value == r.SecretName || isID(value, r.SecretID)
	})
}

func matchConfigs(s specParts, value string) []string {
	return collect(s.container.Configs, func(r *swarm.ConfigReference) (string, bool) {
		return r.ConfigName, value == r.ConfigName || isID(value, r.ConfigID)
	})
}

func matchNetworks(s specParts, id string) []string {
	return collect(s.networks, func(n swarm.NetworkAttachmentConfig) (string, bool) { return id, n.Target == id })
}

// matchMounts takes a target or the name of a volume. The source of a bind mount could be mistaken for a target.
func matchMounts(s specParts, value string) []string {
	return collect(s.container.Mounts, func(m mount.Mount) (string, bool) {
		isVolume := value != "" && value == m.Source && !path.IsAbs(value)
		return m.Target, isVolume || path.Clean(value) == path.Clean(m.Target)
	})
}

func matchConstraints(s specParts, value string) []string {
	withoutSpaces := func(constraint string) string { return strings.Join(strings.Fields(constraint), "") }
	return collect(s.placement.Constraints, func(c string) (string, bool) {
		return c, strings.EqualFold(withoutSpaces(c), withoutSpaces(value))
	})
}

func matchPreferences(s specParts, value string) []string {
	_, label, _ := strings.Cut(value, "=")
	return collect(s.placement.Preferences, func(p swarm.PlacementPreference) (string, bool) {
		return value, p.Spread != nil && p.Spread.SpreadDescriptor == label
	})
}

func matchGroups(s specParts, value string) []string {
	return collect(s.container.Groups, func(group string) (string, bool) { return group, group == value })
}

// matchHosts takes NAME, NAME:ADDRESS or NAME=ADDRESS. The entries of a spec are lines of /etc/hosts.
func matchHosts(s specParts, value string) []string {
	name, address := value, ""
	if i := strings.IndexAny(value, ":="); i >= 0 {
		name, address = value[:i], strings.Trim(value[i+1:], "[]")
	}

	return collect(s.container.Hosts, func(line string) (string, bool) {
		fields := strings.Fields(line)
		if len(fields) == 0 || !slices.Contains(fields[1:], name) {
			return "", false
		}
		return name + ":" + fields[0], address == "" || address == fields[0]
	})
}

func matchDNSServers(s specParts, value string) []string {
	address, _ := netip.ParseAddr(value) // an invalid one matches nothing
	return collect(s.dns.Nameservers, func(a netip.Addr) (string, bool) { return a.String(), a == address })
}

func matchSearchDomains(s specParts, value string) []string {
	return collect(s.dns.Search, func(domain string) (string, bool) { return domain, strings.EqualFold(domain, value) })
}

// matchDNSOptions takes NAME or NAME:VALUE.
func matchDNSOptions(s specParts, value string) []string {
	return collect(s.dns.Options, func(option string) (string, bool) {
		name, _, _ := strings.Cut(option, ":")
		return option, value == option || value == name
	})
}

// matchVariables takes NAME or NAME=VALUE.
func matchVariables(s specParts, value string) []string {
	return collect(s.container.Env, func(variable string) (string, bool) {
		name, _, _ := strings.Cut(variable, "=")
		return name, value == variable || value == name
	})
}

func matchLabels(s specParts, value string) []string { return matchKeys(s.labels, value) }

func matchContainerLabels(s specParts, value string) []string {
	return matchKeys(s.container.Labels, value)
}

// matchKeys takes KEY or KEY=VALUE.
func matchKeys(entries map[string]string, value string) (keys []string) {
	for k, v := range entries {
		if value == k || value == k+"="+v {
			keys = append(keys, k)
		}
	}

	return keys
}

// matchSysctls ignores what follows the name, as docker's flag does.
func matchSysctls(s specParts, value string) []string {
	name, _, _ := strings.Cut(value, "=")
	return matchKeys(s.container.Sysctls, name)
}

// matchUlimits ignores what follows the name, as docker's flag does.
func matchUlimits(s specParts, value string) []string {
	name, _, _ := strings.Cut(value, "=")
	return collect(s.container.Ulimits, func(u *container.Ulimit) (string, bool) { return name, u.Name == name })
}
