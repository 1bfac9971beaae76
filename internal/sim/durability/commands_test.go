package durability

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// app is the stack file of the user.
type app struct {
	stack, service, volume string
	replicas               uint64
	version                int
	keep, startFirst, cron bool
	keepsBackups           bool // it has no labels about backups, and so the default retention

	restored     bool     // the present data is from a backup, which newer backups of the same volume may push out
	finalBackups []string // the last snapshots of volumes that were given up
}

func (a app) name() string { return a.stack + "_" + a.service }

// specs returns the database and, if there is one, a service without labels that mounts its volume.
func (a app) specs() []swarm.ServiceSpec {
	spec := func(name, image string, replicas uint64) swarm.ServiceSpec {
		return swarm.ServiceSpec{
			Annotations: swarm.Annotations{Name: name, Labels: map[string]string{cluster.LabelStack: a.stack}},
			Mode:        swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
			TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{
				Image: image, Env: []string{fmt.Sprint("VERSION=", a.version)},
				Mounts: []mount.Mount{{Type: mount.TypeVolume, Source: a.volume, Target: namedVolume}},
			}},
		}
	}
	db := spec(a.name(), "db", a.replicas)
	if !a.keepsBackups {
		db.Labels[labels.Backup], db.Labels[labels.BackupKeep] = "@daily", "last=1"
	}
	if a.keep {
		db.Labels[labels.KeepData] = "true"
	}
	if a.startFirst {
		db.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Order: swarm.UpdateOrderStartFirst}
		db.RollbackConfig = db.UpdateConfig
	}
	if a.cron {
		return []swarm.ServiceSpec{spec("cron", "cron", 1), db}
	}
	return []swarm.ServiceSpec{db}
}

// apply is `stack deploy --prune`.
func (w *world) apply(s *site, specs []swarm.ServiceSpec) {
	for _, old := range s.store.View().Services() {
		if !slices.ContainsFunc(specs, func(spec swarm.ServiceSpec) bool { return spec.Name == old.Spec.Name }) {
			w.must(s.control.Services.Remove(background, old.ID))
		}
	}
	for _, spec := range specs {
		var err error
		if old := s.store.View().ServiceByName(spec.Name); old == nil {
			_, err = s.control.Services.Create(background, spec, control.ServiceOptions{})
		} else {
			_, err = s.control.Services.Update(background, old.ID, old.Version, spec, control.ServiceOptions{})
		}
		w.must(err)
	}
}

func (w *world) deploy() { w.apply(w.prod, w.app.specs()) }

// command runs a random command.
func (w *world) command() {
	hosts := w.prod.allHosts()
	h := hosts[w.IntN(len(hosts))]
	if o := w.prod.store.View().LocalVolume(w.app.volume); o != nil && w.IntN(3) > 0 { // most faults hit the data
		if i := slices.IndexFunc(hosts, func(h *host) bool { return h.nodeID == o.Home }); i >= 0 {
			h = hosts[i]
		}
	}
	commands := []func(){
		w.update, w.update, w.rollBack, w.scale, w.scale, w.rename, w.removeStack, w.backUp, w.backUp, w.expire, w.restore, w.startEmpty,
		w.secondSwarm, w.changeLeader,
		func() { w.prune(h) }, func() { w.prune(h) }, func() { w.drain(h) }, func() { w.move(hosts[w.IntN(len(hosts))]) },
		func() { w.reboot(h) }, func() { w.cutOff(h) }, func() { w.rejoin(h) }, func() { w.bringBack(h) }, func() { w.bringBack(h) },
	}
	commands[w.IntN(len(commands))]()
}

func (w *world) update() {
	w.app.version++
	w.app.startFirst, w.app.cron = w.IntN(2) == 0, w.IntN(3) == 0
	if o := w.prod.store.View().LocalVolume(w.app.volume); w.IntN(4) == 0 && o != nil && o.Kept && !w.hasImageVolume {
		w.app.keep = false // the file lacks the label that `service update` has added
	}
	w.note("deploy %+v", w.app)
	w.deploy()
}

func (w *world) rollBack() {
	if s := w.prod.store.View().ServiceByName(w.app.name()); s != nil && s.Previous != nil && *s.Previous.Mode.Replicated.Replicas < 2 {
		_, err := w.prod.control.Services.Update(background, s.ID, s.Version, *s.Spec, control.ServiceOptions{Rollback: "previous"})
		w.note("service rollback: %v", err)
	}
}

func (w *world) scale() {
	w.app.replicas = []uint64{0, 0, 1, 1, 1}[w.IntN(5)]
	w.note("scale to %d", w.app.replicas)
	w.deploy()
	if s := w.prod.store.View().ServiceByName(w.app.name()); w.IntN(4) == 0 && !w.hasImageVolume {
		slip := w.app
		slip.replicas = 2
		_, err := w.prod.control.Services.Update(background, s.ID, s.Version, slip.specs()[len(slip.specs())-1], control.ServiceOptions{})
		w.note("scale to 2 and back: %v", err) // if the managers accept it, the node must refuse the second server
		w.pass(8 * time.Second)
		w.deploy()
	}
}

func (w *world) removeStack() {
	w.note("stack rm")
	w.apply(w.prod, nil)
}

// rename renames the service, the stack, or the stack and its volume.
func (w *world) rename() {
	old := w.app
	switch suffix := w.newID()[:4]; w.IntN(4) {
	case 0:
		w.app.service = "db" + suffix
	case 1:
		w.app.stack = "shop" + suffix
	case 2: // without --prune, which comes later
		if s := w.prod.store.View().ServiceByName(old.name()); s != nil && s.Spec.TaskTemplate.ContainerSpec.Env[0] == fmt.Sprint("VERSION=", old.version) {
			w.deploy()
			w.pass(6 * time.Second)
			w.app.service = "db" + suffix
			w.note("rename to %s without --prune", w.app.name())
			w.apply(w.prod, append(w.app.specs(), old.specs()[len(old.specs())-1]))
			w.pass(5 * time.Second)
		}
	case 3:
		w.removeStack()
		w.pass(3 * time.Second)
		status, err := w.prod.data.Move(background, old.volume, renameRequest("shop"+suffix+"_data"), nil)
		if w.note("volume rename: %v", err); err == nil && w.awaitTransfer(w.prod, status.ID) {
			w.app.stack, w.app.volume = "shop"+suffix, "shop"+suffix+"_data"
		}
	}
	w.note("deploy %s with %s", w.app.name(), w.app.volume)
	w.deploy()
}

func (w *world) prune(h *host) {
	if h.on {
		report, err := h.store().Prune(background, map[string]map[string]bool{"all": {"true": true}}, nil)
		w.note("volume prune -af on %s: %v", h.name, report.VolumesDeleted)
		w.must(err)
	}
}

func (w *world) setAvailability(h *host, availability swarm.NodeAvailability) {
	w.prod.editNode(h.nodeID, func(n *cluster.Node) { n.Spec = &swarm.NodeSpec{Role: n.Spec.Role, Availability: availability} })
}

func (w *world) drain(h *host) {
	for _, other := range w.prod.allHosts() {
		if other.nodeID != "" {
			w.setAvailability(other, map[bool]swarm.NodeAvailability{true: "drain", false: "active"}[other == h])
		}
	}
	w.note("drain %s", h.name)
}

func (w *world) move(h *host) {
	_, err := w.prod.data.Move(background, w.app.volume, skepapi.MoveRequest{Node: h.name}, nil)
	w.note("volume move to %s: %v", h.name, err)
}

func (w *world) changeLeader() {
	w.note("the leader changes")
	w.prod.depose()
	w.prod.elect()
}

// reboot cuts the power of a host. It returns at once, without the disk of its volumes, or later.
func (w *world) reboot(h *host) {
	if !h.on {
		return
	}
	h.cutPower()
	switch w.IntN(3) {
	case 0:
		w.note("%s loses power", h.name)
		w.prod.setState(h.nodeID, swarm.NodeStateDown)
		return
	case 1:
		h.unmounted, w.lostDisk = true, true
	}
	w.note("%s reboots, without its disk: %t", h.name, h.unmounted)
	h.boot()
}

func (w *world) cutOff(h *host) {
	if h.connected() {
		w.note("%s is cut off", h.name)
		h.disconnect()
		w.prod.setState(h.nodeID, swarm.NodeStateDown)
	}
}

// rejoin has a host leave the swarm. Its node is removed now or later, and it joins now or later.
func (w *world) rejoin(h *host) {
	if h.nodeID == "" {
		return
	}
	w.note("%s leaves", h.name)
	if h.leave(); w.IntN(2) == 0 {
		w.removeFormerNodes()
	}
	if w.pass(time.Duration(w.IntN(3)) * time.Second); w.IntN(2) == 0 {
		w.bringBack(h)
	}
}

func (w *world) removeFormerNodes() {
	for _, n := range w.prod.store.View().Nodes() {
		if !slices.ContainsFunc(w.prod.allHosts(), func(h *host) bool { return h.nodeID == n.ID }) {
			w.note("node rm %s", n.ID)
			w.must(w.prod.control.Nodes.Remove(background, n.ID, true))
		}
	}
}

// bringBack ends the faults of a host.
func (w *world) bringBack(h *host) {
	if h.unmounted {
		w.note("%s gets its disk", h.name)
		h.cutPower()
		h.unmounted = false
	}
	switch {
	case h.nodeID == "":
		w.note("%s joins", h.name)
		h.join()
	case !h.on:
		w.note("%s boots", h.name)
		h.boot()
	case !h.connected():
		w.note("%s connects", h.name)
		h.connect()
	}
}

// run requests backups, a check or a prune in a swarm, and waits for them.
func (w *world) run(s *site, kind cluster.BackupKind) error {
	runs, err := s.data.Run(background, volumes.RunRequest{Kind: kind})
	await(time.Minute, func() bool {
		w.pass(0)
		return !slices.ContainsFunc(runs, func(b cluster.Backup) bool {
			current := store.Backups.Get(s.store.View(), b.ID)
			return current != nil && !current.Over()
		})
	})
	return err
}

func (w *world) backUp() { w.note("backup run: %v", w.run(w.prod, cluster.BackupSwarm)) }

func (w *world) expire() {
	w.note("backup check and prune: %v", errors.Join(w.run(w.prod, cluster.BackupCheck), w.run(w.prod, cluster.BackupPrune)))
	w.checkBackups()
}

// restore restores the backup that skep names as the last one of the volume.
func (w *world) restore() {
	b := w.prod.store.View().LastBackup(w.app.volume)
	if b == nil {
		return
	}
	status, err := w.prod.data.Restore(background, b.ID, skepapi.RestoreRequest{}, nil)
	if w.note("backup restore %.8s: %v", b.Snapshot, err); err == nil && w.awaitTransfer(w.prod, status.ID) {
		w.returnTo(*b, w.prod)
	}
}

// returnTo gives up the writes since a backup, which must have been made by the swarm writer.
func (w *world) returnTo(b cluster.Backup, writer *site) {
	all := w.bucket.all()
	s := all[slices.IndexFunc(all, func(s snapshot) bool { return s.ID == b.Snapshot })]
	if s.writer != writer && s.writer == w.other {
		w.fatal("the backup %.8s of another swarm is restored", s.ID)
	}
	for _, x := range b.Volumes { // a recovery may take the other volumes of the snapshot from other backups
		w.model.replace(w.prod, pathOf(x.Name), s.files[cmp.Or(x.Original, x.Name)])
	}
	w.app.restored, w.app.finalBackups = true, nil
}

func pathOf(volume string) string {
	if strings.HasSuffix(volume, "_data") {
		return namedVolume
	}
	return key("db.1", imageVolume)
}

// startEmpty gives up the data by `volume move --empty`, or by `volume rm` on its host.
func (w *world) startEmpty() {
	v := w.prod.store.View()
	o, last, hosts := v.LocalVolume(w.app.volume), v.LastBackup(w.app.volume), w.prod.allHosts()
	if o == nil || !w.app.keep && v.Cluster().Spec.Labels[labels.KeepData] != "true" { // a new volume would not be kept
		return
	}
	var names []string
	if i := slices.IndexFunc(hosts, func(h *host) bool { return h.nodeID == o.Home && h.connected() && !h.unmounted }); i >= 0 && w.IntN(2) == 0 {
		if len(o.Copies) > 1 || w.hasImageVolume || slices.ContainsFunc(store.Transfers.List(v), func(t *cluster.Transfer) bool { return !t.Ended() }) {
			return // another copy would take its place
		}
		err := hosts[i].store().Remove(background, o.Name, false)
		if w.note("volume rm on %s: %v", hosts[i].name, err); err == nil {
			names = []string{o.Name}
		}
	} else {
		status, err := w.prod.data.Move(background, o.Name, skepapi.MoveRequest{Source: cluster.FromEmpty}, nil)
		if w.note("volume move --empty %v: %v", status.Volumes, err); err == nil && w.awaitTransfer(w.prod, status.ID) {
			names = (&cluster.Transfer{Volumes: status.Volumes}).Names()
		}
	}
	for _, name := range names {
		if last != nil && name == o.Name && !w.app.restored {
			w.app.finalBackups = append(w.app.finalBackups, last.Snapshot)
		}
		w.model.replace(w.prod, pathOf(name), nil)
	}
}

// secondSwarm has another swarm use the target: staging with the same stack, a restored copy, or production's successor.
func (w *world) secondSwarm() {
	if w.other != nil {
		w.note("the other swarm backs up and prunes: %v", errors.Join(w.run(w.other, cluster.BackupSwarm), w.run(w.other, cluster.BackupPrune)))
		w.checkBackups()
		return
	}
	kind := []string{"staging", "staging", "staging", "drill", "copy", "successor"}[w.IntN(6)]
	if w.note("a second swarm: %s", kind); kind == "staging" {
		w.other = w.newSite(w.newState(nil), "s")
		w.apply(w.other, w.app.specs())
		return
	}
	if kind == "successor" { // the last state has the present names
		w.deploy()
		w.backUp()
		w.prod.destroy()
	}
	st, plan, err := w.recoverState(kind == "drill")
	w.must(err)
	restored := w.newSite(st, "a", "b", "c")
	w.must(restored.data.StartRecovery(background))
	await(time.Minute, func() bool { return st.View().Recovery() == nil })
	for _, t := range store.Transfers.List(st.View()) {
		w.awaitTransfer(restored, t.ID)
	}
	if kind != "successor" {
		w.other = restored
		return
	}
	former := w.prod
	w.prod, w.lostDisk = restored, w.lostDisk || len(plan.Lost) > 0 // a volume without a backup is lost
	w.note("restored %d backups, without %v", len(plan.Backups), plan.Lost)
	for _, s := range w.bucket.all() { // each volume with a backup of its present data must come back
		for name, content := range s.files {
			present := s.forgotten == nil && len(content) > 0 && name == w.app.volume && bytes.HasPrefix(w.model.acked[namedVolume], content)
			if present && len(plan.Backups) == 0 {
				w.fatal("swarm restore leaves out the backup %.8s", s.ID)
			}
		}
	}
	for _, b := range plan.Backups {
		w.returnTo(b, former)
	}
}
