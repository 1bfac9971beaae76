package confine

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// localLogDrivers keep logs on the node, and localLogOptions name no tag, file or address.
var (
	localLogDrivers = []string{"", "json-file", "local", "none"}
	localLogOptions = strings.Fields("mode max-buffer-size max-size max-file compress labels labels-regex env env-regex")
)

// SealedTasks returns what the containers of a service must not have in a sealed stack, apart from references to other objects.
func SealedTasks(t *swarm.TaskSpec) Options {
	found := Tasks(t, &cluster.ClientRights{})
	if d := t.LogDriver; d != nil {
		found.add(!slices.Contains(localLogDrivers, d.Name), "the log driver %s", d.Name)
		for _, key := range slices.Sorted(maps.Keys(d.Options)) {
			found.add(!slices.Contains(localLogOptions, key), "the log option %s", key)
		}
	}
	for _, g := range cmp.Or(cmp.Or(t.Resources, &swarm.ResourceRequirements{}).Reservations, &swarm.Resources{}).GenericResources {
		found.add(!strings.Contains(kindOf(g), "/"), "the generic resource %s", kindOf(g)) // Tasks has the devices
	}
	for _, at := range t.Networks {
		found.add(len(at.DriverOpts) > 0, "options for a network's driver")
	}
	c := cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{})
	for _, name := range c.CapabilityAdd { // a packet socket would bypass the rules of the container's namespace
		found.add(strings.TrimPrefix(strings.ToUpper(name), "CAP_") == "NET_RAW", "the capability %s", name)
	}
	for _, a := range cmp.Or(c.DNSConfig, &swarm.DNSConfig{}).Nameservers {
		found.add(a.IsLoopback(), "the name server %s, which is the host's", a)
	}
	for _, u := range c.Ulimits {
		found.add(u != nil && (u.Name == "rtprio" || u.Name == "nice"), "a ulimit that raises its priority")
	}
	for _, m := range c.Mounts {
		found.add(m.Type == mount.TypeCluster, "a cluster volume")
		found.add(m.Type == mount.TypeVolume && !cluster.OnNodeDisk(m), "a driver or options for the volume at %s", m.Target)
	}
	return found
}
