package writer

import (
	"cmp"
	"maps"
	"net/netip"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// declaration is a network, volume, config or secret at the top level of the file.
type declaration struct {
	key, name string
	fields    mapping // nil if it is external
}

// written returns the fields with the object's name. It omits a name that a deploy derives from the key: STACK_KEY,
// for an object that is not external.
func (d declaration) written(stack string) mapping {
	fields := d.fields
	if fields == nil {
		fields = mapping{{"external", true}}
	}
	if d.name == compose.Scoped(stack, d.key) && (len(fields) == 0 || fields[0].key != "external") {
		return fields
	}
	return append(mapping{{"name", d.name}}, fields...)
}

// notInKeys matches what a key cannot contain: the prefix of extensions, and characters that the schema refuses.
var notInKeys = regexp.MustCompile(`^x-|[^a-zA-Z0-9._-]+`)

// declare adds an object to a section, unless it is there, and returns its key.
func (w *writer) declare(section, name string, fields mapping) string {
	all := w.declared[section]
	for _, d := range all {
		if d.name == name && reflect.DeepEqual(d.fields, fields) {
			return d.key
		}
	}
	key := notInKeys.ReplaceAllString(cmp.Or(strings.TrimPrefix(name, compose.Scoped(w.Name, "")), name), "_")
	// The key must be unique. Only an object named host may have the key host, since the reader never creates the
	// network with that key.
	for key == "host" && name != key || slices.ContainsFunc(all, func(d declaration) bool { return d.key == key }) {
		key += "_"
	}
	w.declared[section] = append(all, declaration{key, name, fields})
	return key
}

// userDefined reports whether a network is none of those that every Linux host has.
func userDefined(name string) bool {
	return !slices.Contains([]string{network.NetworkHost, network.NetworkBridge, network.NetworkNone}, name)
}

// network declares a network, and returns its key. The network is external if it is not the stack's, or if it takes
// its configuration from another network.
func (w *writer) network(name string) string {
	at := slices.IndexFunc(w.Networks, func(n network.Summary) bool { return n.Name == name })
	if at < 0 || w.Networks[at].ConfigFrom.Network != "" {
		return w.declare("networks", name, nil)
	}
	n := w.Networks[at]
	options := maps.Clone(n.Options)
	// The daemon sets these options, so they do not belong in the file.
	for _, state := range []string{"com.docker.network.driver.overlay.vxlanid_list", "skep.waits", "skep.encrypted.kernel", "skep.encrypted.port"} {
		delete(options, state)
	}
	ipam, fullIPAM := w.ipam(n.Network)
	extension := present(field{"enable_ipv6", n.EnableIPv6}, field{"ipam", fullIPAM})
	if n.EnableIPv6 && !n.EnableIPv4 && !slices.ContainsFunc(n.IPAM.Config, isIPv4) {
		extension.put("enable_ipv4", false)
	}
	if len(extension) > 0 {
		w.note("network %s: Docker ignores %s.", name, strings.Join(paths(extension), ", "))
	}
	return w.declare("networks", name, append(mapping{{"driver", n.Driver}}, present(
		field{"driver_opts", sorted(options)}, field{"attachable", n.Attachable}, field{"internal", n.Internal},
		field{"labels", pairs(userLabels(n.Labels))}, field{"ipam", ipam}, field{compose.Extension, extension},
	)...))
}

func isIPv4(c network.IPAMConfig) bool { return c.Subnet.Addr().Is4() }

// ipam returns the addresses of a network as far as Docker reads them, and all of them if that is more. It skips a
// subnet that the swarm seems to have chosen, since another swarm may have given that to another network.
func (w *writer) ipam(n network.Network) (docker, full mapping) {
	hasFixedIP := slices.ContainsFunc(w.Services, func(s swarm.ServiceSpec) bool { return s.Labels[labels.IP] != "" })
	if n.IPAM.Driver != "default" {
		docker.set("driver", n.IPAM.Driver)
	}
	var subnets, pools []mapping
	for _, c := range n.IPAM.Config {
		if c.Gateway == c.Subnet.Addr().Next() { // the default
			c.Gateway = netip.Addr{}
		}
		pool := present(field{"subnet", c.Subnet}, field{"ip_range", c.IPRange}, field{"gateway", c.Gateway},
			field{"aux_addresses", sorted(c.AuxAddress)})
		if !c.Subnet.IsValid() { // the network waits for a subnet
			continue
		}
		// The swarm seems to have chosen a subnet from its pool that is the only one and has no other settings, if
		// there is no IPAM driver and no service has a fixed address.
		if len(pool) == 1 && len(n.IPAM.Config) == 1 && docker == nil && !hasFixedIP && w.Automatic(c.Subnet) {
			w.note("network %s: the file skips the subnet %s, which is from the swarm's pool. Another swarm chooses its own.",
				n.Name, c.Subnet)
			continue
		}
		if pools = append(pools, pool); isIPv4(c) {
			subnets = append(subnets, pool[:1]) // only the field subnet
		}
	}
	docker.set("config", subnets)
	if !reflect.DeepEqual(subnets, pools) {
		full.set("config", pools)
	}
	full.set("options", sorted(n.IPAM.Options))
	return docker, full
}

// volume declares the named volume of a mount, and returns its key. A volume without settings that is not the stack's is
// declared as external. It need not exist before a deploy, since nodes also create external volumes.
func (w *writer) volume(m mount.Mount) string {
	o := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{})
	driver := cmp.Or(o.DriverConfig, &mount.Driver{})
	options := w.visibleOptions(m.Source, driver.Options)
	fields := present(field{"driver", driver.Name}, field{"driver_opts", options}, field{"labels", pairs(userLabels(o.Labels))})
	if fields == nil && o.Labels[compose.LabelStack] == w.Name {
		fields = mapping{}
	}
	return w.declare("volumes", m.Source, fields)
}

// maxInlined limits the content of the configs in a file, since the reader takes 1 MiB.
const maxInlined = 256 << 10

// config declares a config, and returns its key.
func (w *writer) config(name string) string {
	if i := slices.IndexFunc(w.declared["configs"], func(d declaration) bool { return d.name == name }); i >= 0 {
		return w.declared["configs"][i].key
	}
	at := slices.IndexFunc(w.Configs, func(c swarm.ConfigSpec) bool { return c.Name == name })
	if at < 0 || len(w.Configs[at].Data) == 0 { // it is not the stack's, or the client's role hides its content
		return w.declare("configs", name, nil)
	}
	c := w.Configs[at]
	fields := present(field{"labels", pairs(userLabels(c.Labels))},
		field{"template_driver", cmp.Or(c.Templating, &swarm.Driver{}).Name})
	switch {
	case w.ConfigDir != "":
		w.file.Configs[name] = c.Data
		fields.put("file", path.Join(w.ConfigDir, name))
	case utf8.Valid(c.Data) && w.inlined+len(c.Data) <= maxInlined:
		w.inlined += len(c.Data)
		// Docker has no field content and sees an external config. For the reader, the extension overrides that.
		fields = append(fields, field{"external", false}, field{"content", string(c.Data)})
		fields = mapping{{"external", true}, {compose.Extension, fields}}
	default:
		w.note("config %s: its content is binary or too large for the file. --save-configs writes it.", name)
		fields = nil
	}
	return w.declare("configs", name, fields)
}
