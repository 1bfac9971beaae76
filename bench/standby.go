package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	// scaleOfGB is pgbench's scale for a database of 1 GB.
	scaleOfGB = 66
	// lightWrites updates 20 random rows a second.
	lightWrites = "pgbench -h 127.0.0.1 --no-vacuum --skip-some-updates --rate 20 "
)

// postgresBench has a PostgreSQL on the first of two hosts, each with a disk of its own.
type postgresBench struct{ data *dataBench }

// postgresHosts creates the hosts, which have the image.
func postgresHosts(ctx context.Context, b *bench, fs string) (*postgresBench, error) {
	repository := filepath.Join(b.work, "../..")
	b.peer, b.ours.flags = nil, []string{
		"--daemon", filepath.Join(repository, "test/hosts/fixtures/smalldisk/testdata/small-disk.sh"),
		"--daemon-arg=--program=" + b.ours.skep, "--daemon-arg=--fs=" + fs, "--daemon-arg=--size=40G",
	}
	if err := errors.Join(b.clear(), b.swarms(ctx, 2, 1)); err != nil {
		return nil, err
	}

	p := &postgresBench{&dataBench{bench: b, leader: b.ours.hosts[0], dir: b.ours.root + "-data"}}
	for _, h := range b.ours.hosts {
		if err := h.load(ctx, filepath.Join(repository, ".cache/images/postgres.tar")); err != nil {
			return nil, err
		}
	}

	return p, nil
}

// withPostgres creates the hosts and a database of a size. Its standby is off until the function protect is called.
func withPostgres(ctx context.Context, b *bench, fs string, gigabytes int, measure func(*postgresBench) error) error {
	p, err := postgresHosts(ctx, b, fs)
	if err != nil {
		return err
	}
	defer os.RemoveAll(p.data.dir)

	err = p.commands(ctx, "node update --availability pause h2",
		"service create --quiet --no-resolve-image --name db --label "+labels.Standby+"=false --mount src=db,dst=/var/lib/postgresql/data postgres start-postgres",
		"node update --availability active h2")
	if err == nil {
		_, err = p.shell(ctx, fmt.Sprintf("until pg_isready -h 127.0.0.1; do sleep 1; done; "+
			"pgbench -h 127.0.0.1 -i -q -s %d && psql -h 127.0.0.1 -c checkpoint", gigabytes*scaleOfGB))
	}
	if err = errors.Join(err, os.MkdirAll(p.data.dir, 0o700)); err != nil {
		return err
	}

	return measure(p)
}

func (p *postgresBench) commands(ctx context.Context, lines ...string) error {
	for _, line := range lines {
		if _, err := p.data.ours.runCLI(ctx, p.data.leader, strings.Fields(line)...); err != nil {
			return err
		}
	}

	return nil
}

// shell runs a script in the database's task.
func (p *postgresBench) shell(ctx context.Context, script string) (string, error) {
	return p.data.ours.runCLI(ctx, p.data.leader, "exec", "db.1", "sh", "-c", script)
}

// awaitPass waits until the standby is of a time after this call.
func (p *postgresBench) awaitPass(ctx context.Context) error {
	began := time.Now()

	return await(ctx, "a pass", 2*time.Second, func() (bool, error) {
		var all []skepapi.Loss
		err := p.data.leader.call(ctx, "GET", "/skep/losses", nil, &all)
		return len(all) == 1 && all[0].Standby != "" && all[0].At.After(began), err
	})
}

// protect gives the database a standby, and waits for its first copy.
func (p *postgresBench) protect(ctx context.Context) error {
	if err := p.commands(ctx, "service update --detach --label-rm "+labels.Standby+" db"); err != nil {
		return err
	}

	return p.awaitPass(ctx)
}

// daemonsCPU returns the CPU seconds of both daemons, without those of their containers.
func (p *postgresBench) daemonsCPU() (sum float64, _ error) {
	for _, h := range p.data.ours.hosts {
		process, err := h.daemonProcess()
		if err != nil {
			return 0, err
		}
		stat, err := os.ReadFile(filepath.Join(process, "stat"))
		if err != nil {
			return 0, err
		}

		const user, system = 13, 14 // in hundredths of a second
		fields := strings.Fields(string(stat))
		sum += sumOf(fields[user:system+1]) / 100
	}

	return sum, nil
}

func sumOf(numbers []string) (sum float64) {
	for _, text := range numbers {
		n, _ := strconv.ParseFloat(text, 64) // programs have printed them
		sum += n
	}

	return sum
}

// cpuAtRest returns the CPU seconds that the daemons use in a second without passes, while awaitPass asks them.
func (p *postgresBench) cpuAtRest(ctx context.Context) (float64, error) {
	const seconds = 30
	waiting, cancel := context.WithTimeout(ctx, seconds*time.Second)
	defer cancel()

	before, errBefore := p.daemonsCPU()
	_ = p.awaitPass(waiting) // none comes
	after, err := p.daemonsCPU()

	return (after - before) / seconds, errors.Join(errBefore, err, ctx.Err())
}

// recordPasses records the CPU time of the daemons from one pass to the next under light writes, beyond that at rest. after
// is called each time.
func (p *postgresBench) recordPasses(ctx context.Context, s *side, after func(counts bool) error) error {
	if _, err := p.data.ours.runCLI(ctx, p.data.leader, strings.Fields("exec --detach db.1 "+lightWrites+"--time 3600")...); err != nil {
		return err
	}
	atRest, err := p.cpuAtRest(ctx)
	if err = errors.Join(err, p.protect(ctx)); err != nil {
		return err
	}

	for run := -1; run < p.data.m.runs; run++ { // the first has the writes during the first copy
		began := time.Now()
		before, err := p.daemonsCPU()
		if err = errors.Join(err, p.awaitPass(ctx)); err != nil {
			return err
		}

		now, err := p.daemonsCPU()
		if run >= 0 {
			p.data.record(s, p.data.m.name, "CPU s", now-before-atRest*time.Since(began).Seconds())
		}
		if err = errors.Join(err, after(run >= 0)); err != nil {
			return err
		}
	}

	return nil
}

// passOnExt4 measures a pass beside rsync, which copies within the first host, and so encrypts nothing.
func passOnExt4(ctx context.Context, b *bench) error {
	return withPostgres(ctx, b, "ext4", 1, func(p *postgresBench) error {
		rsync, root := &side{name: "rsync"}, p.data.leader.m.DataRoot()

		return p.recordPasses(ctx, b.ours, func(counts bool) error {
			times, err := p.data.leader.inside("bash", "-c", `TIMEFORMAT='%U %S'; { time rsync -a --delete --inplace --no-whole-file "$0" "$1"; } 2>&1`,
				filepath.Join(root, "volumes/db/_data")+"/", filepath.Join(root, "rsync"))
			if counts {
				b.record(rsync, b.m.name, "CPU s", sumOf(strings.Fields(times)))
			}
			return err
		})
	})
}

func passOnXFS(ctx context.Context, b *bench) error {
	for gigabytes, s := range map[int]*side{1: {name: "with 1 GB"}, 10: b.ours} {
		err := withPostgres(ctx, b, "xfs", gigabytes, func(p *postgresBench) error {
			return p.recordPasses(ctx, s, func(bool) error { return nil })
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// latencyWithPasses measures on ext4, where a pass costs most. Five minutes have one frequent backup.
func latencyWithPasses(ctx context.Context, b *bench) error {
	return withPostgres(ctx, b, "ext4", 1, func(p *postgresBench) error {
		if err := p.recordLatency(ctx, &side{name: "with neither"}); err != nil {
			return err
		}

		if _, err := p.data.addTarget(ctx); err != nil {
			return err
		}
		if err := errors.Join(p.protect(ctx), p.commands(ctx, "backup run db")); err != nil {
			return err
		}

		return p.recordLatency(ctx, b.ours)
	})
}

func (p *postgresBench) recordLatency(ctx context.Context, s *side) error {
	for range p.data.m.runs {
		out, err := p.shell(ctx, "cd $(mktemp -d) && "+lightWrites+"--time 300 --log >/dev/null && cut -d' ' -f3 pgbench_log.*")
		if err != nil {
			return err
		}

		var milliseconds []float64
		for text := range strings.FieldsSeq(out) {
			milliseconds = append(milliseconds, sumOf([]string{text})/1000)
		}
		p.data.record(s, "data-latency", "ms", median(milliseconds))
		p.data.record(s, "data-latency-worst", "ms", slices.Max(milliseconds))
	}

	return nil
}

// unchangedVolumes measures a minute of two nodes with 20 services, each with a kept volume of 100 files.
func unchangedVolumes(ctx context.Context, b *bench) error {
	if b.peer == nil || b.peer.daemon != "" {
		return errors.New("it needs PEER=FILE, an earlier build of skep")
	}
	if err := b.swarms(ctx, 2, 1); err != nil {
		return err
	}

	for _, s := range b.sides() {
		for i := range 20 {
			spec := service(fmt.Sprint("db", i), 1)
			spec.Labels = map[string]string{labels.KeepData: "true"}
			c := spec.TaskTemplate.ContainerSpec
			c.Command = []string{"sh", "-c", "for i in $(busybox seq 100); do echo $i >/data/$i; done; exec sleep 3600"}
			c.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: spec.Name, Target: "/data"}}

			id, err := s.hosts[0].create(ctx, spec)
			if err == nil {
				err = s.hosts[0].waitRunning(ctx, id, 1)
			}
			if err != nil {
				return err
			}
		}
	}
	if err := pause(ctx, 100*time.Second); err != nil { // for the first two passes
		return err
	}

	b.paired = true
	for range b.m.runs {
		ours, errOurs := b.ours.meter()
		theirs, errTheirs := b.peer.meter()
		if err := errors.Join(errOurs, errTheirs, pause(ctx, time.Minute)); err != nil {
			return err
		}

		for _, m := range []meter{ours, theirs} {
			used, err := m.used()
			if err != nil {
				return err
			}
			b.record(m.s, "data-unchanged", "CPU s", used)
		}
	}

	return nil
}
