package migrate

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
)

// leftovers are the reasons to keep Docker's packages or data root on a host after the migration.
type leftovers struct {
	units   []string // use Docker's command or depend on its unit
	needed  []string // entries of the data root that skep uses
	unmoved []string // describes data that exists only in the data root
}

// dockerEntries are the entries that Docker itself creates in its data root.
var dockerEntries = strings.Fields(`aufs btrfs builder buildkit containerd containers devicemapper engine-id fuse-overlayfs image
	network nuke-graph-directory.sh overlay overlay2 plugins rootfs runtimes swarm tmp trust vfs volumes zfs`)

// unmovedFiles returns the value of n.Unmoved.
func unmovedFiles(n *node) []string {
	list := []string{}
	for _, c := range n.movedContainers() {
		if len(n.changes[c.ID]) > 0 {
			list = append(list, "the changed files of container "+nameOf(c))
		}
	}
	for _, p := range n.Plugins {
		if slices.Contains(n.filled, n.pluginPath(p, "propagated-mount")) {
			list = append(list, "the files of plugin "+p.Name)
		}
	}
	return list
}

// readLeftovers examines the host after skep took its volumes.
func readLeftovers(ctx context.Context, n *node) (leftovers, error) {
	errUnits := n.systemd.readUnits(ctx)
	volumes, errVolumes := n.Skep().VolumeList(ctx, client.VolumeListOptions{})
	containers, errContainers := n.Skep().ContainerList(ctx, client.ContainerListOptions{All: true})
	plugins, errPlugins := n.Skep().PluginList(ctx, client.PluginListOptions{})
	output, errFiles := n.step(ctx, "leftovers", n.Root)
	l := findLeftovers(n, output, volumes.Items, n.pathsInUse(volumes.Items, containers.Items, plugins.Items))
	return l, errors.Join(errUnits, errVolumes, errContainers, errPlugins, errFiles)
}

// findLeftovers compares the output of the step "leftovers" with skep's volumes and the entries that skep needs.
func findLeftovers(n *node, output map[string][]string, volumes []volume.Volume, needed []string) leftovers {
	l := leftovers{units: unitNames(n.systemd.units), needed: needed, unmoved: slices.Clone(n.Unmoved)}
	if n.Unmoved == nil {
		l.unmoved = []string{"whatever the plan listed as lost"}
	}
	for _, dir := range output["filled"] {
		if !slices.ContainsFunc(volumes, func(v volume.Volume) bool { return v.Mountpoint == dir }) {
			l.unmoved = append(l.unmoved, path.Dir(dir))
		}
	}
	for _, name := range output["entry"] {
		if !slices.Contains(dockerEntries, name) && !slices.Contains(needed, name) {
			l.unmoved = append(l.unmoved, path.Join(n.Root, name))
		}
	}
	return l
}

// advice says what must be kept. It allows a deletion only if there are no leftovers.
func (l leftovers) advice(root string) string {
	var lines []string
	if len(l.units) > 0 {
		add(&lines, "Keep Docker's packages: these units need docker.service or the docker command: %s", strings.Join(l.units, ", "))
	}
	if len(l.needed) > 0 {
		add(&lines, "Do not purge Docker's packages or delete %s: skep uses %s there.", root, strings.Join(l.needed, ", "))
	}
	if len(l.unmoved) > 0 {
		add(&lines, "Purging Docker's packages or deleting %s would destroy data that was not migrated:\n  - %s",
			root, strings.Join(l.unmoved, "\n  - "))
	}
	if len(lines) == 0 {
		return fmt.Sprintf("you can purge Docker's packages, and delete %s. No volume has files there, and skep does not use it.", root)
	}
	return strings.Join(lines, "\n  ")
}

// pathsInUse returns the entries of Docker's data root that skep's volumes, containers and plugins use.
func (n *node) pathsInUse(volumes []volume.Volume, containers []container.Summary, plugins []plugin.Plugin) (names []string) {
	use := func(source string) {
		if below, found := strings.CutPrefix(source, n.Root+"/"); found && below != "" {
			name, _, _ := strings.Cut(below, "/")
			names = append(names, name)
		}
	}
	for _, v := range volumes {
		use(v.Mountpoint)
		use(v.Options["device"])
	}
	for _, c := range containers {
		for _, m := range c.Mounts {
			if m.Name == "" { // skip volumes, whose Source is the path that they had when they were mounted
				use(m.Source)
			}
		}
	}
	for _, p := range plugins {
		for _, m := range p.Settings.Mounts {
			if m.Source != nil {
				use(*m.Source)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
