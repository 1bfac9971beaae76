package slot

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
)

// Cover says what a backup has of a mount.
type Cover int

// The kinds of covers.
const (
	NotCovered Cover = iota
	ByCopy
	ByDump
)

// DataMount is a writable mount of a replica that may have data.
type DataMount struct {
	Target string
	// Description is such as "the volume shop_data" or "the bind mount /srv/shop".
	Description string
	// Use is the volume on a node's disk, or the one that stands for a directory there. Its Name is empty if there is none.
	Use   Use
	Cover Cover
}

// Coverage returns the writable mounts of a task, each with what a backup of its service has of it. Backups and the plans
// of restores and drills all go by this list.
func Coverage(v DataView, t *cluster.Task) (all []DataMount) {
	s, version := v.Service(t.ServiceID), v.SpecOf(t.ServiceID, t.SpecVersion)
	if s == nil || version == nil {
		return nil
	}
	uses, nodeID := Uses(v, t), DataNode(v, t)
	for _, m := range cluster.MountsOf(version.Spec) {
		name, d := cluster.VolumeName(m.Source, s, t, v.Node(t.NodeID)), DataMount{Target: path.Clean(m.Target)}
		switch {
		case m.ReadOnly:
			continue
		case m.Type == mount.TypeBind && !noData.MatchString(path.Clean(m.Source)):
			d.Description = fmt.Sprintf("the bind mount %.200s", m.Source)
		case m.Type == mount.TypeCluster, m.Type == mount.TypeVolume:
			d.Description = fmt.Sprintf("the volume %.200s", cmp.Or(name, m.Source, "at "+m.Target))
		default:
			continue
		}
		if at := slices.IndexFunc(uses, func(u Use) bool { return u.Name == name || u.Target == d.Target }); at >= 0 {
			d.Use = uses[at]
		}
		all = append(all, d)
	}
	for _, u := range uses { // those of the image, and copies
		if u.Writes && (!u.Copy || u.Volume.CopyOn(nodeID) != nil) && !slices.ContainsFunc(all, func(d DataMount) bool { return d.Use.Name == u.Name }) {
			all = append(all, DataMount{Target: u.Target, Description: "the volume " + u.Name, Use: u})
		}
	}
	for i, d := range all {
		if d.Use.Name != "" && Copyable(s, t, d.Use, nodeID) {
			all[i].Cover = ByCopy
		}
	}
	if command := s.Options().BackupCommand; command != nil {
		markDumped(all, strings.Join(command, " "), nodeID)
	}
	return all
}

// noData matches the paths of a host that have sockets, devices or the time zone.
var noData = regexp.MustCompile(`^/(dev|proc|sys|run|var/run|etc/localtime|etc/timezone)(/|$)|\.sock$`)

// DataNode returns the id of the node that has the data of a replica. That is the node of its task or, if the task does not
// run, the home of its first volume. A task without a slot, as that of a global service, always has its data on its own node.
func DataNode(v DataView, t *cluster.Task) string {
	for _, u := range Uses(v, t) {
		if t.Slot > 0 && !t.MayBeAlive() && u.Volume.Directory() == "" {
			return cmp.Or(Home(v, u.Volume), t.NodeID)
		}
	}
	return t.NodeID
}

// Copyable reports whether a backup can copy a volume of a task on a node. The volume must belong to the task's service and
// not stand for a bind mount, and the node must have it or be about to create it.
func Copyable(s *cluster.Service, t *cluster.Task, u Use, nodeID string) bool {
	c := u.Volume.CopyOn(nodeID)
	return u.Volume.Directory() == "" && (c != nil || t.MayBeAlive() && !u.Copy) && Owns(s, u.Name, c)
}

// markDumped sets ByDump on the one volume or path whose data a dump has: the one with the files of a database, or else the
// one that the command names, or else the only one. If none stands out, it marks nothing.
func markDumped(all []DataMount, command, nodeID string) {
	for _, isCandidate := range []func(DataMount) bool{
		func(d DataMount) bool { c := d.Use.Volume.CopyOn(nodeID); return c != nil && c.Database != "" },
		func(d DataMount) bool {
			return strings.Contains(command+" ", d.Target+"/") || strings.Contains(command+" ", d.Target+" ")
		},
		func(DataMount) bool { return true },
	} {
		found := slices.DeleteFunc(slices.Clone(all), func(d DataMount) bool { return !isCandidate(d) })
		// Mounts with the same Description are of the same volume or path, and count as one.
		if len(found) == 0 || slices.ContainsFunc(found, func(d DataMount) bool { return d.Description != found[0].Description }) {
			continue
		}
		for i := range all {
			if all[i].Description == found[0].Description {
				all[i].Cover = ByDump
			}
		}
		return
	}
}

// DumpedVolume returns the volume on a node's disk that the dump of a replica stands for, or "".
func DumpedVolume(all []DataMount) string {
	for _, d := range all {
		if d.Cover == ByDump && d.Use.Volume.Directory() == "" {
			return d.Use.Name
		}
	}
	return ""
}
