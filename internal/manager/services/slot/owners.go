package slot

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
)

// OwnerView is the part of store.View that Owners needs.
type OwnerView interface {
	DataView
	Services() []*cluster.Service
	ServiceByName(name string) *cluster.Service
	TasksOf(serviceID string) []*cluster.Task
}

// Owners finds the services to which backups belong in one state. It goes by the ids of volumes, and so follows renames.
type Owners struct {
	v       OwnerView
	volumes map[string][]cluster.TransferVolume // by service id, as far as they were asked for
	users   map[string][]*cluster.Service       // by volume id; nil until it is needed
}

// NewOwners returns the Owners of a state.
func NewOwners(v OwnerView) *Owners {
	return &Owners{v: v, volumes: map[string][]cluster.TransferVolume{}}
}

// Volumes returns the names and ids of the volumes that a service mounts and owns. A name may have several ids, one for
// each node, and has an empty one if no node has the volume.
func (o *Owners) Volumes(s *cluster.Service) []cluster.TransferVolume {
	all, known := o.volumes[s.ID]
	if known {
		return all
	}
	// The first task stands for a service that is scaled to zero.
	for _, t := range append([]*cluster.Task{{ServiceID: s.ID, SpecVersion: s.SpecVersion, Slot: 1}}, o.v.TasksOf(s.ID)...) {
		if !t.Active() && t.SpecVersion != s.SpecVersion {
			continue
		}
		for _, u := range Uses(o.v, t) {
			for _, nodeID := range []string{t.NodeID, Home(o.v, u.Volume)} {
				x := cluster.TransferVolume{Name: u.Name, ID: u.Volume.IDOn(nodeID)}
				listed := slices.ContainsFunc(all, func(y cluster.TransferVolume) bool { return y.Name == x.Name && y.ID == x.ID })
				if !listed && Owns(s, u.Name, u.Volume.CopyOn(nodeID)) {
					all = append(all, x)
				}
			}
		}
	}
	o.volumes[s.ID] = all
	return all
}

// Mounts reports whether a service mounts one of the volumes from which a backup was made.
func (o *Owners) Mounts(s *cluster.Service, b *cluster.Backup) bool {
	return slices.ContainsFunc(b.Sources(), func(x cluster.TransferVolume) bool {
		return x.ID != "" && slices.ContainsFunc(o.Volumes(s), func(y cluster.TransferVolume) bool { return y.ID == x.ID })
	})
}

// Users returns the services that mount the volume with an id.
func (o *Owners) Users(volumeID string) []*cluster.Service {
	if o.users == nil {
		o.users = map[string][]*cluster.Service{}
		for _, s := range o.v.Services() {
			for _, x := range o.Volumes(s) {
				if x.ID != "" {
					o.users[x.ID] = append(o.users[x.ID], s)
				}
			}
		}
	}
	return o.users[volumeID]
}

// Of returns the service to which a backup belongs, or nil. That is the one that has made it, unless only others mount
// its volumes now; of those, the one with most of them, and then one with backups. The backup of another swarm belongs to
// no service.
func (o *Owners) Of(b *cluster.Backup) *cluster.Service {
	if !b.OfService() || b.Swarm != "" {
		return nil
	}
	maker := o.v.ServiceByName(b.Service)
	if maker != nil && o.Mounts(maker, b) {
		return maker
	}
	var users []*cluster.Service
	for _, x := range b.Sources() {
		users = append(users, o.Users(x.ID)...)
	}
	mounted := map[*cluster.Service]int{}
	for _, s := range users {
		mounted[s]++
	}
	slices.SortFunc(users, func(a, b *cluster.Service) int {
		return cmp.Or(cmp.Compare(mounted[b], mounted[a]), cmp.Compare(a.Spec.Name, b.Spec.Name))
	})
	switch i := slices.IndexFunc(users, func(s *cluster.Service) bool { return HasBackups(o.v, s) && mounted[s] == mounted[users[0]] }); {
	case len(users) > 0:
		return users[max(i, 0)]
	case maker != nil && cluster.RepositoryOf(b.Service, maker.Spec.Labels) == b.Repository:
		return maker
	}
	return nil
}

// Backups returns those of all that belong to a service, the oldest first.
func (o *Owners) Backups(s *cluster.Service, all []*cluster.Backup) (found []*cluster.Backup) {
	for _, b := range all {
		if (b.Service == s.Spec.Name || o.Mounts(s, b)) && o.Of(b) == s {
			found = append(found, b)
		}
	}
	slices.SortStableFunc(found, func(a, b *cluster.Backup) int { return a.Time().Compare(b.Time()) })
	return found
}

var numbers = regexp.MustCompile(`[0-9]+`)

// SlotWith returns the first slot in which a service would mount a volume, whether or not it has that replica now. It
// returns 0 if there is none.
func SlotWith(v DataView, s *cluster.Service, volume string) int {
	if slices.ContainsFunc(cluster.Copies(s.Spec), func(m mount.Mount) bool { return m.Source == volume }) {
		return 1
	}
	// The name may come from a template with the slot, so its numbers are the candidates besides slot 1.
	const maxCandidates = 8
	for _, digits := range append([]string{"1"}, numbers.FindAllString(volume, maxCandidates)...) {
		n, _ := strconv.Atoi(digits) // a number that overflows matches no slot
		if n > 0 && slices.ContainsFunc(uses(v, s, s.Spec, &cluster.Task{ServiceID: s.ID, Slot: n}), func(u Use) bool { return u.Name == volume }) {
			return n
		}
	}
	return 0
}

// Named reports whether any service would mount a volume in one of its slots. The jobs of hooks do not count.
func Named(v OwnerView, o *cluster.LocalVolume) bool {
	mounts := func(s *cluster.Service) bool { return s != nil && s.HookOf == nil && SlotWith(v, s, o.Name) > 0 }
	return mounts(v.ServiceByName(o.Service)) || slices.ContainsFunc(v.Services(), func(s *cluster.Service) bool { return HasVolumes(s) && mounts(s) })
}

// Concerns are the backups of a service about which a user must decide. `skep backup accept` ends them.
type Concerns struct {
	// Missing are those whose snapshots have disappeared.
	Missing []*cluster.Backup
	// Suspect are those that are suspect, and the newest of their replica.
	Suspect []*cluster.Backup
	// Last is the newest backup of a volume that the service still uses, if it is no longer backed up. It may be nil.
	Last *cluster.Backup
}

// Concerns returns the Concerns of a service among all backups. If s is nil, they are those of the backups that belong to
// no service.
func (o *Owners) Concerns(s *cluster.Service, all []*cluster.Backup) (c Concerns) {
	if s == nil {
		c.Missing = slices.DeleteFunc(slices.Clone(all), func(b *cluster.Backup) bool { return b.Missing == "" || o.Of(b) != nil })
		return c
	}
	hasBackups := func(s *cluster.Service) bool { return HasBackups(o.v, s) }
	backedUp := func(x cluster.TransferVolume) bool { return slices.ContainsFunc(o.Users(x.ID), hasBackups) }
	slots := map[string]*cluster.Backup{} // the newest of each
	for _, b := range slices.Backward(o.Backups(s, all)) {
		if b.Missing != "" {
			c.Missing = append(c.Missing, b)
		}
		// The dump and the copy of one request both count.
		if newest := slots[b.Slot]; !b.Stored() || newest != nil && (newest.Kind == b.Kind || !newest.Requested.Equal(b.Requested)) {
			continue
		}
		if b.Suspect != "" && hasBackups(s) {
			c.Suspect = append(c.Suspect, b)
		}
		if len(slots) == 0 && !hasBackups(s) && !b.Final && o.Mounts(s, b) && slices.ContainsFunc(o.v.TasksOf(s.ID), (*cluster.Task).Active) &&
			slices.ContainsFunc(b.Sources(), func(x cluster.TransferVolume) bool { return !backedUp(x) }) {
			c.Last = b
		}
		slots[b.Slot] = cmp.Or(slots[b.Slot], b)
	}
	return c
}
