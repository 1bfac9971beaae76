package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// A volume has volumeFiles files of fileSize random bytes. changedFiles of them change in a move or between backups.
const (
	fileSize     = 1_000_000
	volumeFiles  = 1000
	changedFiles = volumeFiles / 100
)

// dataBench measures moves and backups in a swarm of a manager and two workers.
type dataBench struct {
	*bench
	leader *host
	dir    string // for keys, repositories and rsync's copy; all hosts see it
}

// newDataBench creates the swarm and dir, which the caller removes.
func newDataBench(ctx context.Context, b *bench) (*dataBench, error) {
	b.peer, b.paired = nil, true // the peers are programs in skep's hosts
	if err := b.swarms(ctx, 3, 1); err != nil {
		return nil, err
	}
	d := &dataBench{bench: b, leader: b.ours.hosts[0], dir: b.ours.root + "-data"}
	return d, errors.Join(os.RemoveAll(d.dir), os.Mkdir(d.dir, 0o700))
}

// data measures moves of a volume beside rsync, and its backups beside plain restic.
func data(ctx context.Context, b *bench) error {
	d, err := newDataBench(ctx, b)
	if err != nil {
		return err
	}
	defer os.RemoveAll(d.dir)
	if err := d.moves(ctx); err != nil {
		return err
	}
	return d.backups(ctx)
}

// inTurn records the seconds that skep and a peer take for the same work. In every other run the peer goes first.
func (d *dataBench) inTurn(ctx context.Context, run int, figure string, peer *side, ours, theirs func() (time.Duration, error)) error {
	work := map[*side]func() (time.Duration, error){d.ours: ours, peer: theirs}
	sides := []*side{d.ours, peer}
	if run%2 == 1 {
		slices.Reverse(sides)
	}
	for _, s := range sides {
		if err := d.quiesce(ctx); err != nil {
			return err
		}
		took, err := work[s]()
		if err != nil {
			return fmt.Errorf("%s: %s: run %d: %w", s.name, figure, run+1, err)
		}
		d.record(s, figure, "s", took.Seconds())
	}
	return nil
}

// quiesce writes the data of earlier steps to disk, so that the next step does not pay for it, and waits for an idle CPU.
func (d *dataBench) quiesce(ctx context.Context) error {
	if _, err := d.leader.inside("sync", "-f", d.dir); err != nil {
		return err
	}
	return d.waitIdle(ctx)
}

// volume is a volume and the service of the same name that uses it.
type volume struct {
	name        string
	home, other *host // the worker that has it, and the one that does not
}

// path returns the path of the volume's directory, or of a file in it.
func (v *volume) path(file string) string {
	return filepath.Join(v.home.m.DataRoot(), "volumes", v.name, "_data", file)
}

// write replaces the first n files with random bytes.
func (v *volume) write(n int) error {
	content := make([]byte, fileSize)
	for i := range n {
		rand.Read(content)
		if err := os.WriteFile(v.path(fmt.Sprintf("%04d.data", i)), content, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// event returns when the service has last "started" or "stopped", by its own record.
func (v *volume) event(name string) (time.Time, error) {
	text, err := os.ReadFile(v.path(name))
	if err != nil {
		return time.Time{}, err
	}
	ns, err := strconv.ParseInt(string(text), 10, 64)
	return time.Unix(0, ns), err
}

// createVolume starts a service with an empty volume on a worker. The service rewrites a file at each interval, unless
// that is zero. If schedule is empty, it has no backups.
func (d *dataBench) createVolume(ctx context.Context, name string, interval time.Duration, schedule string) (*volume, error) {
	spec := service(name, 1)
	spec.Labels = map[string]string{labels.KeepData: "true"}
	if schedule != "" {
		spec.Labels[labels.Backup] = schedule
	}
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.role==worker"}}
	c := spec.TaskTemplate.ContainerSpec
	c.Command, c.StopSignal = []string{"bench", "rewrite", "/data", interval.String()}, "SIGTERM"
	c.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: name, Target: "/data"}}
	id, err := d.leader.create(ctx, spec)
	if err != nil {
		return nil, err
	}
	if err := d.leader.waitRunning(ctx, id, 1); err != nil {
		return nil, err
	}
	v := &volume{name: name, home: d.ours.hosts[1], other: d.ours.hosts[2]}
	if _, err := os.Stat(v.path("")); err != nil {
		v.home, v.other = v.other, v.home
	}
	return v, nil
}

func (d *dataBench) removeVolume(ctx context.Context, v *volume) error {
	if err := d.ours.remove(ctx, v.name, 0); err != nil {
		return err
	}
	return v.home.call(ctx, "DELETE", "/volumes/"+v.name, nil, nil)
}

// moves measures moves of 100 MB, of 1 GB beside rsync, and of 1 GB that changes. The small ones come first, since a
// daemon keeps its memory for a while.
func (d *dataBench) moves(ctx context.Context) error {
	if err := startSSH(filepath.Join(d.dir, "key"), d.ours.hosts[1:]); err != nil {
		return err
	}
	v, err := d.createVolume(ctx, "unchanged", 0, "")
	if err != nil {
		return err
	}
	if err := v.write(volumeFiles / 10); err != nil {
		return err
	}
	small, rsync := &side{name: "with 100 MB"}, &side{name: "rsync"}
	for range d.m.runs {
		m, err := d.move(ctx, v)
		if err != nil {
			return err
		}
		d.recordMemory(small, m)
	}
	if err := v.write(volumeFiles); err != nil {
		return err
	}
	for run := range d.m.runs {
		err := d.inTurn(ctx, run, "data-move", rsync, func() (time.Duration, error) {
			m, err := d.move(ctx, v)
			if err == nil {
				d.recordMemory(d.ours, m)
			}
			return m.took, err
		}, func() (time.Duration, error) { return d.rsync(v) })
		if err != nil {
			return err
		}
	}
	if err := d.removeVolume(ctx, v); err != nil {
		return err
	}
	return d.movesWithChanges(ctx, time.Duration(median(d.seen["data-move"][d.ours])*float64(time.Second)))
}

// movesWithChanges measures for how long a service is away that rewrites 1 % of its files in the usual time of a move.
func (d *dataBench) movesWithChanges(ctx context.Context, usual time.Duration) error {
	v, err := d.createVolume(ctx, "changing", usual/changedFiles, "")
	if err != nil {
		return err
	}
	if err := v.write(volumeFiles); err != nil {
		return err
	}
	whole := &side{name: "the whole move"}
	for range d.m.runs {
		if err := d.quiesce(ctx); err != nil {
			return err
		}
		m, err := d.move(ctx, v)
		if err != nil {
			return err
		}
		d.record(d.ours, "data-away", "s", m.away.Seconds())
		d.record(whole, "data-away", "s", m.took.Seconds())
	}
	return d.removeVolume(ctx, v)
}

// moveResult is what a move has cost.
type moveResult struct {
	took   time.Duration // from the request until the service has started on the other worker
	away   time.Duration // from SIGTERM until then
	memory [3]float64    // peaks of the daemons of the leader, the source and the destination, in MB
}

func (d *dataBench) recordMemory(s *side, m moveResult) {
	for i, role := range []string{"leader", "source", "destination"} {
		d.record(s, "data-memory-"+role, "MB", m.memory[i])
	}
}

// move moves a volume to the other worker, and waits until its source is deleted.
func (d *dataBench) move(ctx context.Context, v *volume) (m moveResult, err error) {
	began := time.Now()
	var t skepapi.TransferStatus
	if err := d.leader.call(ctx, "POST", "/skep/volumes/"+v.name+"/move", skepapi.MoveRequest{Node: v.other.name}, &t); err != nil {
		return m, err
	}
	err = await(ctx, "the move of "+v.name, 100*time.Millisecond, func() (bool, error) {
		for i, h := range []*host{d.leader, v.home, v.other} {
			now, err := h.daemonMemory()
			if err != nil {
				return false, err
			}
			m.memory[i] = max(m.memory[i], now)
		}
		var all []skepapi.TransferStatus
		if err := d.leader.call(ctx, "GET", "/skep/transfers", nil, &all); err != nil {
			return false, err
		}
		i := slices.IndexFunc(all, func(o skepapi.TransferStatus) bool { return o.ID == t.ID })
		switch {
		case i < 0:
			return false, errors.New("it is not listed")
		case all[i].Phase == cluster.TransferFailed:
			return false, errors.New(all[i].Err)
		}
		_, err := os.Stat(v.path(""))
		return all[i].Phase == cluster.TransferDone && errors.Is(err, os.ErrNotExist), nil
	})
	if err != nil {
		return m, err
	}
	v.home, v.other = v.other, v.home
	stopped, stopErr := v.event("stopped")
	started, startErr := v.event("started")
	if err := cmp.Or(stopErr, startErr); err != nil {
		return m, err
	}
	if stopped.Before(began) || started.Before(stopped) {
		return m, fmt.Errorf("service %s has not recorded its stop and its start", v.name)
	}
	m.took, m.away = started.Sub(began), started.Sub(stopped)
	return m, nil
}

// daemonMemory returns the anonymous memory of the host's daemon in MB.
func (h *host) daemonMemory() (float64, error) {
	process, err := h.daemonProcess()
	if err != nil {
		return 0, err
	}
	return anonymousMemory(process)
}

// daemonProcess returns the directory in /proc of the host's daemon.
func (h *host) daemonProcess() (string, error) {
	root := fmt.Sprintf("/proc/%d/root", h.m.Pid)
	pid, err := os.ReadFile(root + "/run/skep.pid")

	return filepath.Join(root, "proc", strings.TrimSpace(string(pid))), err
}

// anonymousMemory returns the anonymous memory in MB of the process with that directory in /proc.
func anonymousMemory(process string) (float64, error) {
	status, err := os.ReadFile(filepath.Join(process, "status"))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	var kib float64
	_, err = fmt.Sscan(rest, &kib)
	return kib * 1024 / 1e6, err
}

// sshOptions keep ssh from the user's files.
const sshOptions = "-F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"

// startSSH starts sshd on the hosts, with one new key for them and the client. It ends with the hosts.
func startSSH(key string, hosts []*host, options ...string) error {
	if _, err := hosts[0].inside("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key); err != nil {
		return err
	}
	for _, h := range hosts {
		if _, err := h.inside("mkdir", "-p", "/run/sshd"); err != nil {
			return err
		}
		_, err := h.inside(append([]string{"/usr/sbin/sshd", "-f", "/dev/null", "-h", key, "-o", "ListenAddress=" + h.addr,
			"-o", "AuthorizedKeysFile=" + key + ".pub", "-o", "AuthenticationMethods=publickey", "-o", "StrictModes=no"}, options...)...)
		if err != nil {
			return err
		}
	}
	return nil
}

// rsync copies a volume to the other worker and writes the copy to disk.
func (d *dataBench) rsync(v *volume) (time.Duration, error) {
	to := filepath.Join(d.dir, "copy")
	ssh := "ssh " + sshOptions + " -i " + filepath.Join(d.dir, "key")
	began := time.Now()
	if _, err := v.home.inside("rsync", "-aHAXS", "-e", ssh, v.path("")+"/", v.other.addr+":"+to); err != nil {
		return 0, err
	}
	if _, err := v.other.inside("sync", "-f", to); err != nil {
		return 0, err
	}
	took := time.Since(began)
	return took, os.RemoveAll(to)
}
