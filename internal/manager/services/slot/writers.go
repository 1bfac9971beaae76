package slot

import (
	"cmp"
	"fmt"
	"path"
	"reflect"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Exclusive returns the volumes among uses that only one task of the replica may have at a time.
func Exclusive(s *cluster.Service, uses []Use) []string {
	return written(s, uses, true)
}

// ContentionWarning returns a warning if all replicas of a service write to a kept volume although the service does not
// declare that safe, or "".
func ContentionWarning(v DataView, s *cluster.Service) string {
	names := written(s, FirstUses(v, s), false)
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("its replicas write to the %s at the same time, which destroys a database. Run one replica, or set the "+
		"label %s=true if that is safe", Volumes(names), labels.ShareData)
}

func written(s *cluster.Service, uses []Use, own bool) (names []string) {
	for _, u := range uses {
		ofReplica := u.Own && u.Volume != nil && u.Volume.Replica != nil // without skep, no two tasks would have it
		if (u.Keep || ofReplica || u.Own && u.Volume.Database() != "") && u.Writes && u.Own == own && (own || !u.Copy) && !s.Options().ShareData {
			names = append(names, cmp.Or(u.Volume.Directory(), u.Name))
		}
	}
	return names
}

// MayOverlap reports whether the data of a task lets its successor start before it has stopped.
func MayOverlap(v DataView, t *cluster.Task) bool {
	if n := v.Node(t.NodeID); n != nil {
		fillsVolume := func(d cluster.LayerDatabase) bool { return d.Task == t.ID && d.Volume != "" }
		if slices.ContainsFunc(n.Databases, fillsVolume) {
			return false
		}
	}

	s := v.Service(t.ServiceID)
	return s == nil || s.Options().ShareData || len(Exclusive(s, Uses(v, t))) == 0 && !(BeginsKeeping(v, t) && single(s, s.Options()))
}

// BeginsKeeping reports whether the service of a task has got the label skep.keep-data after the task was created. Its
// node may not have reported its anonymous volumes yet.
func BeginsKeeping(v DataView, t *cluster.Task) bool {
	s, version := v.Service(t.ServiceID), v.SpecOf(t.ServiceID, t.SpecVersion)
	return s != nil && version != nil && keeps(s.Options()) && !keeps(version.Options())
}

// oneDeploy is the time within which services count as created together without a record of their deploy.
const oneDeploy = 5 * time.Second

// createdAfter reports whether s was created after other, and not by the same deploy. Services of one deploy are meant to
// run side by side, however long it waits between them.
func createdAfter(s, other *cluster.Service, history cluster.History) bool {
	createdBoth := func(r *cluster.Revision) bool {
		during := !other.CreatedAt.Before(r.Started()) && (r.Settled().IsZero() || !s.CreatedAt.After(r.Settled()))
		return r.Applied && r.Stack == other.Spec.Labels[cluster.LabelStack] && during
	}

	return s.CreatedAt.Sub(other.CreatedAt) >= oneDeploy && !slices.ContainsFunc(history, createdBoth)
}

// Twin returns an older one of services that runs the same image and command as s and writes to one of its kept volumes
// at the same path, and that volume. That is usually s itself under its former name. exact means that the variables
// are the same too. It returns nil if there is none, or if one of the two declares its data safe to share.
// history is that of the stack of s.
func Twin(v DataView, s *cluster.Service, history cluster.History, services []*cluster.Service) (twin *cluster.Service, volume string, exact bool) {
	runs := func(x *cluster.Service) bool {
		r := x.Spec.Mode.Replicated
		return r != nil && (r.Replicas == nil || *r.Replicas > 0) && !x.Options().ShareData && x.Spec.TaskTemplate.ContainerSpec != nil
	}
	mine := slices.DeleteFunc(FirstUses(v, s), func(u Use) bool { return !u.Keep || !u.Writes || u.Copy && u.Volume.Database() == "" })
	if len(mine) == 0 || !runs(s) {
		return nil, "", false
	}
	a := s.Spec.TaskTemplate.ContainerSpec
	for _, other := range services {
		b := other.Spec.TaskTemplate.ContainerSpec
		if !runs(other) || !createdAfter(s, other, history) ||
			cluster.ImageName(other.Spec) != cluster.ImageName(s.Spec) || !slices.Equal(a.Command, b.Command) || !slices.Equal(a.Args, b.Args) {
			continue
		}
		for _, u := range FirstUses(v, other) {
			if u.Writes && !exact && subpathAt(s, u.Target) == subpathAt(other, u.Target) &&
				slices.ContainsFunc(mine, func(x Use) bool { return x.Name == u.Name && x.Target == u.Target }) {
				twin, volume = other, u.Name
				exact = slices.Equal(slices.Sorted(slices.Values(a.Env)), slices.Sorted(slices.Values(b.Env))) && reflect.DeepEqual(a.Configs, b.Configs)
			}
		}
	}
	return twin, volume, exact
}

// SecondServer says how a service would start a second server on the files of a database, or returns "". It reports only
// what the specs show, and leaves uncertain cases to the node. history is that of the stack of s.
func SecondServer(v DataView, s *cluster.Service, history cluster.History, services []*cluster.Service) string {
	// An exact twin is the same service under a new name, and waits for the removal of the other.
	if twin, name, exact := Twin(v, s, history, services); twin != nil && !exact && v.LocalVolume(name).Database() != "" {
		return fmt.Sprintf("the volume %s has the files of %s, and service %s runs the same program on them. A second server "+
			"would destroy them: give this service a volume of its own", name, v.LocalVolume(name).Database(), twin.Spec.Name)
	}
	// The service's own replicas are several servers if they share the volume of a database that no other service writes to.
	for _, u := range FirstUses(v, s) {
		if !u.Keep || !u.Writes || u.Own || u.Volume.Database() == "" || s.Spec.Mode.Replicated == nil || s.Options().ShareData {
			continue
		}
		isOtherWriter := func(other *cluster.Service) bool { // which may be the server
			return other.ID != s.ID && other.HookOf == nil &&
				slices.ContainsFunc(FirstUses(v, other), func(x Use) bool { return x.Name == u.Name && x.Writes })
		}
		if !slices.ContainsFunc(services, isOtherWriter) {
			return fmt.Sprintf("the volume %s has the files of %s. A second server would destroy them: run one replica", u.Name, u.Volume.Database())
		}
	}
	return ""
}

// subpathAt returns the part of a volume that a service mounts at a path, or "." for all of it.
func subpathAt(s *cluster.Service, target string) string {
	for _, m := range cluster.MountsOf(s.Spec) {
		if m.VolumeOptions != nil && path.Clean(m.Target) == target {
			return path.Clean(m.VolumeOptions.Subpath)
		}
	}
	return "."
}
