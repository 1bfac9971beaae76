package volumes

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/moves"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// copyPause is for how long a copy may freeze the tasks of its source, unless a label says otherwise.
const copyPause = 5 * time.Second

// CopyRequest asks which volumes of one stack get the data of which volumes of another.
type CopyRequest struct {
	From, To string
	// Specs are those of the services that To has, or will have when the data is in place.
	Specs []*swarm.ServiceSpec
	// Time and Nodes are those of cluster.DataCopy.
	Time  time.Time
	Nodes map[string]string
}

// CopyPlan pairs the volumes that services of the same name mount at the same path.
type CopyPlan struct {
	Pairs []VolumePair
	// Notes say which data is not copied.
	Notes []string

	v       store.View
	request CopyRequest
}

// VolumePair is a volume that gets the data of another.
type VolumePair struct {
	Source *cluster.LocalVolume
	// SourceService uses Source, and Service is the name of the one that uses Volume.
	SourceService *cluster.Service
	Service       string
	Volume        cluster.TransferVolume
	// Mount is nil unless Volume is new, and has no name in its spec.
	Mount *cluster.ReplicaMount
	// Backup is nil if the present data is copied.
	Backup *cluster.Backup
}

// IsDump reports whether the data is in a dump, which a running database must load.
func (p VolumePair) IsDump() bool { return p.Backup != nil && p.Backup.Kind == cluster.BackupDump }

// PlanCopy returns the plan for a request, or why the data cannot be copied now.
func PlanCopy(v store.View, r CopyRequest) (*CopyPlan, error) {
	p := &CopyPlan{v: v, request: r}

	for _, s := range ownersFirst(v, r.From) {
		if err := p.pairService(s); err != nil {
			return nil, err
		}
	}
	p.noteUnpaired()

	if !r.Time.IsZero() {
		return p, p.chooseBackups()
	}

	for _, pair := range p.Pairs {
		if o := pair.Source; !v.Node(slot.Home(v, o)).Up() || o.Missing() || o.Blocked() {
			return nil, errs.Conflictf("the volume %s is not available now: see 'skep status', or copy a backup with --time", o.Name)
		}
	}

	return p, nil
}

// ownersFirst returns the services of a stack. Of those that share a volume, the one that dumps it or backs it up is first.
func ownersFirst(v store.View, stack string) []*cluster.Service {
	rank := func(s *cluster.Service) int {
		return slices.Index([]bool{s.Options().BackupCommand != nil, slot.HasBackups(v, s), !cluster.Job(s.Spec), true}, true)
	}

	all := slices.DeleteFunc(slices.Clone(v.Services()), func(s *cluster.Service) bool {
		return s.Spec.Labels[cluster.LabelStack] != stack || s.HookOf != nil
	})
	slices.SortFunc(all, func(a, b *cluster.Service) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Spec.Name, b.Spec.Name)) })

	return all
}

// DataSlots returns the slots of a service's replicas, as far as they have volumes that slot 1 does not have.
func DataSlots(v store.View, s *cluster.Service) []int {
	slots := []int{1}

	for _, place := range slot.Places(v.TasksOf(s.ID)) {
		n := place.Tasks[0].Slot
		isOwn := func(u slot.Use) bool { return u.Own && u.Volume != nil }
		if n > 1 && len(place.Wanted()) > 0 && !cluster.Job(s.Spec) && slices.ContainsFunc(slot.UsesAt(v, s, n), isOwn) {
			slots = append(slots, n)
		}
	}

	return slots
}

// pairService adds the pairs of a service of the source.
func (p *CopyPlan) pairService(s *cluster.Service) error {
	name := compose.SameServiceIn(p.request.To, p.request.From, s.Spec.Name)
	at := slices.IndexFunc(p.request.Specs, func(spec *swarm.ServiceSpec) bool { return spec.Name == name })
	if at < 0 || s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil {
		return nil
	}
	target := cmp.Or(p.v.ServiceByName(name), &cluster.Service{Spec: p.request.Specs[at]})

	for _, n := range DataSlots(p.v, s) {
		for _, u := range slot.UsesAt(p.v, s, n) {
			home := slot.Home(p.v, u.Volume)
			if home == "" || u.Volume.Directory() != "" || !slot.Owns(s, u.Name, u.Volume.CopyOn(home)) {
				continue
			}

			pair := VolumePair{Source: u.Volume, SourceService: s, Service: name}
			pair.Volume.Name, pair.Mount = p.volumeAt(target, n, u)
			isPaired := slices.ContainsFunc(p.Pairs, func(x VolumePair) bool { return x.Volume.Name == pair.Volume.Name })
			if pair.Volume.Name == "" || pair.Volume.Name == u.Name || isPaired {
				continue
			}
			if err := p.checkUnshared(pair.Volume.Name); err != nil {
				return err
			}

			pair.Volume.Original, pair.Volume.Labels = u.Name, p.labelsOf(pair)
			p.Pairs = append(p.Pairs, pair)
		}
	}

	return nil
}

// volumeAt returns the name of the volume that the replica of a service in a slot has where the source has u, or "". If
// that volume is new and no spec names it, it also returns its mount.
func (p *CopyPlan) volumeAt(s *cluster.Service, n int, u slot.Use) (string, *cluster.ReplicaMount) {
	for _, own := range slot.UsesAt(p.v, s, n) {
		if own.Target == u.Target && own.Volume.Directory() == "" {
			return own.Name, nil
		}
	}

	copies := cluster.Copies(s.Spec) // Uses has only those that were written to
	if at := slices.IndexFunc(copies, func(m mount.Mount) bool { return path.Clean(m.Target) == u.Target }); at >= 0 && u.Copy {
		return copies[at].Source, nil
	}

	m := &cluster.ReplicaMount{Service: s.Spec.Name, Slot: n, Target: u.Target}
	if u.Volume.Replica == nil || !slot.Fits(s.Spec, m) {
		return "", nil
	}

	return m.VolumeName(), m
}

// checkUnshared returns an error if a volume that would be replaced is not the target's alone.
func (p *CopyPlan) checkUnshared(name string) error {
	for _, s := range p.v.Services() {
		if s.HookOf == nil && s.Spec.Labels[cluster.LabelStack] != p.request.To && slot.SlotWith(p.v, s, name) > 0 {
			return errs.Conflictf("the copy would replace the volume %s, which service %s uses too", name, s.Spec.Name)
		}
	}

	for _, c := range p.v.EditVolume(name).Copies {
		if owner := cmp.Or(c.Labels[cluster.LabelStack], p.request.To); owner != p.request.To {
			return errs.Conflictf("the copy would replace the volume %s, which belongs to the stack %s", name, owner)
		}
	}

	return nil
}

// labelsOf returns the labels of a pair's volume: those that it has, or else those of its source for the other stack.
func (p *CopyPlan) labelsOf(pair VolumePair) map[string]string {
	present := p.v.LocalVolume(pair.Volume.Name)
	if c := present.CopyOn(slot.Home(p.v, present)); c != nil {
		return c.Labels
	}

	all := map[string]string{}
	if c := pair.Source.CopyOn(slot.Home(p.v, pair.Source)); c != nil {
		maps.Copy(all, c.Labels)
	}
	delete(all, labels.Author)
	all[cluster.LabelStack] = p.request.To

	return all
}

// noteUnpaired adds a note for the data of each service of the source that is in no pair.
func (p *CopyPlan) noteUnpaired() {
	for _, s := range ownersFirst(p.v, p.request.From) {
		for _, d := range slot.Coverage(p.v, &cluster.Task{ServiceID: s.ID, SpecVersion: s.SpecVersion, Slot: 1}) {
			isPaired := slices.ContainsFunc(p.Pairs, func(x VolumePair) bool { return x.Source.Name == d.Use.Name })
			isAbsent := d.Use.Name != "" && d.Use.Volume == nil
			if !isPaired && !isAbsent {
				p.Notes = append(p.Notes, fmt.Sprintf("%s of %s is not copied", d.Description, s.Spec.Name))
			}
		}
	}
}

// chooseBackups gives each pair the newest good backup of its source up to the time of the request. It drops the pairs
// whose source is newer than that.
func (p *CopyPlan) chooseBackups() error {
	until := p.request.Time

	for i := range p.Pairs {
		pair := &p.Pairs[i]
		for _, b := range store.Backups.List(p.v) {
			isGood := b.Stored() && !b.Shrunk && !b.Started.After(until) && p.v.Target(b.Target) != nil
			if !isGood || b.Labels[cluster.LabelStack] != p.request.From || pair.Backup != nil && !b.Started.After(pair.Backup.Started) {
				continue
			}

			id := pair.Source.IDOn(slot.Home(p.v, pair.Source))
			at := slices.IndexFunc(b.Sources(), func(x cluster.TransferVolume) bool { return x.Name == pair.Source.Name || id != "" && x.ID == id })
			if at >= 0 {
				pair.Backup, pair.Volume.Original = b, b.Sources()[at].Name
			}
		}

		if pair.IsDump() && pair.SourceService.Options().BackupLoadCommand == nil {
			return errs.Conflictf("the backup of %s is a dump, and the service lacks the label %s to load it",
				pair.SourceService.Spec.Name, labels.BackupLoadCommand)
		}
	}

	p.Pairs = slices.DeleteFunc(p.Pairs, func(pair VolumePair) bool {
		if pair.Backup == nil {
			p.Notes = append(p.Notes, fmt.Sprintf("the volume %s has no backup of that time, and is not copied", pair.Source.Name))
		}
		return pair.Backup == nil
	})
	if len(p.Pairs) == 0 {
		return errs.NotFoundf("the stack %s has no backup up to %s; see 'skep backup ls'", p.request.From, until.UTC().Format(cluster.BackupTime))
	}

	return nil
}

// Stage returns the restores and loads of the plan, with the writes that begin its transfers; see cluster.Transfer.Staged.
// rights must cover the volumes that are replaced.
func (p *CopyPlan) Stage(rights *cluster.ClientRights) (restores []cluster.Restore, loads []cluster.CopyLoad, changes []store.Change, _ error) {
	var transfers []*cluster.Transfer
	for _, pair := range p.Pairs {
		if pair.IsDump() {
			loads = append(loads, cluster.CopyLoad{Service: pair.Service, Backup: pair.Backup.ID})
			continue
		}

		next := p.transferOf(pair)
		at := slices.IndexFunc(transfers, func(t *cluster.Transfer) bool {
			return t.Backup == next.Backup && t.Copy.NodeID == next.Copy.NodeID && t.From == next.From && t.To == next.To
		})
		if at < 0 {
			at, transfers = len(transfers), append(transfers, next)
		}

		t := transfers[at]
		t.Volumes, t.Copy.Pause = append(t.Volumes, pair.Volume), min(t.Copy.Pause, next.Copy.Pause)
		if pair.Mount != nil {
			t.Copy.Mounts[pair.Volume.Name] = *pair.Mount
		}
	}

	for _, t := range transfers {
		t.Services = moves.Together(p.v, withVolumes(p.v), t.From, t.Names()).Services

		writes, err := begin(p.v, t, rights)
		if err != nil {
			return nil, nil, nil, err
		}
		restores, changes = append(restores, cluster.Restore{Backup: t.Backup, Transfer: t.ID}), append(changes, writes...)
	}

	return restores, loads, changes, nil
}

// transferOf returns a transfer for a pair, without volumes. A volume that exists stays on its node, and a new one comes
// to lie beside the other volumes of its service, or else beside its source.
func (p *CopyPlan) transferOf(pair VolumePair) *cluster.Transfer {
	sourceNode := slot.Home(p.v, pair.Source)
	t := &cluster.Transfer{
		ID: ident.New(), Source: cluster.FromBackup, Staged: true, From: slot.Home(p.v, p.v.LocalVolume(pair.Volume.Name)),
		Copy: &cluster.TransferCopy{Mounts: map[string]cluster.ReplicaMount{}},
	}

	if pair.Backup != nil {
		t.Backup = pair.Backup.ID
	} else {
		t.Source, t.Copy.NodeID = cluster.FromVolumes, sourceNode
		t.Copy.Pause = cmp.Or(pair.SourceService.Options().BackupFreezeLimit, copyPause)
	}

	candidates := []string{t.From}
	if s := p.v.ServiceByName(pair.Service); s != nil {
		for _, task := range p.v.TasksOf(s.ID) {
			if task.Active() {
				candidates = append(candidates, task.NodeID)
			}
		}
	}
	candidates = append(candidates, p.request.Nodes[sourceNode], sourceNode)
	for _, n := range p.v.Nodes() {
		candidates = append(candidates, n.ID)
	}

	for _, id := range candidates {
		if n := p.v.Node(id); n.Up() && (id == t.From || !n.Draining() && !n.Paused()) {
			t.To = id
			break
		}
	}

	return t.In(cluster.TransferRequested, time.Now())
}
