package dbguard

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
	"github.com/skep-dev/skep/internal/specs/labels"
)

type content string

func (c content) Content(string, string) (string, bool) { return string(c), c == "" }

// task returns a task that writes to a folder of one volume. A command of "FOLDER: …" names that folder.
func task(command string, age time.Duration) record.Record {
	m := record.Mount{MountPoint: container.MountPoint{Type: mount.TypeVolume, Name: "data", RW: true}}
	if folder, rest, found := strings.Cut(command, ": "); found {
		m.Spec.VolumeOptions, command = &mount.VolumeOptions{Subpath: folder}, rest
	}
	words := strings.Fields(strings.Replace(command, "official", "docker-entrypoint.sh", 1))
	return record.Record{Name: command, Swarm: true, Path: words[0], Args: words[1:], Mounts: []record.Mount{m}, State: record.State{Started: time.Now().Add(-age)}}
}

func TestOnlyASecondServerIsRefused(t *testing.T) {
	for _, c := range []struct {
		running, next string // the commands of running are separated by commas
		refused       bool
	}{
		{"official postgres", "official postgres", true},
		{"official postgres", "official postgres -c max_connections=5", true},
		{"official postgres", "/usr/lib/postgresql/17/bin/postgres", true},
		{"official mysqld", "official --max-connections=5", true},
		{"official mysqld", "official mariadbd", true},
		{"patroni /etc/p.yml", "patroni /etc/p.yml", true},
		{"official mysqld", "sh -c exec mariadbd --user=mysql", true},
		{"official postgres", "bash -ec chown 70 /data && exec gosu postgres docker-entrypoint.sh postgres", true},
		{"official postgres", "sh -ce exec postgres", true},
		{"official postgres", "bash --norc -c postgres", true},
		{"official postgres", "/bin/bash -euo pipefail -c -x postgres", true},
		{"official postgres", "bash -O extglob +x -c postgres", true},
		{"official postgres", "/dump.sh -c postgres", false},
		{"official postgres", "sh /dump -container postgres", false},
		{"start-postgres", "postgres", true},
		{"start-postgres", "start-postgres", true},
		{"official postgres", "sh -c until pg_isready -h postgres; do sleep 1; done; psql -U postgres", false},
		{"official pg_dump,official postgres", "official postgres", true},
		{"official postgres,official pg_dump", "official pg_dump", false},
		{"official postgres", "gosu postgres psql", false},
		{"official postgres", "official redis-server", false},
		{"a: official postgres", "b: official postgres", false},
		{"db: official postgres,gunicorn app", "gunicorn app", false},
		{"official bash", "official bash", false},
		{"sleep 1d", "sleep 1d", false},
	} {
		var others []record.Record
		for command := range strings.SplitSeq(c.running, ",") {
			others = append(others, task(command, time.Hour))
		}
		next := task(c.next, 0)
		programs := func(rec record.Record) []string { return []string{strings.TrimPrefix(rec.Path, "start-")} }
		if err := (&Guard{Volumes: content("PostgreSQL"), Programs: programs}).check(next, next.Mounts[0], others); errdefs.IsConflict(err) != c.refused {
			t.Errorf("%s beside %s: %v", c.next, c.running, err)
		}
	}
}

func TestReplicasOnANewVolumeStartOneAfterTheOther(t *testing.T) {
	for command, wait := range map[string]time.Duration{"official mysqld": serverHeadStart, "gunicorn app": headStart} {
		for _, age := range []time.Duration{0, wait} {
			next := task(command, 0)
			err := (&Guard{Volumes: content("")}).check(next, next.Mounts[0], []record.Record{task(command, age)})
			if errdefs.IsUnavailable(err) != (age == 0) {
				t.Errorf("%s after %v: %v", command, age, err)
			}
		}
	}
}

// beside is a host on which one container runs, and where only the volume data has a database.
type beside record.Record

func (b beside) All() []record.Record { return []record.Record{record.Record(b)} }

func (beside) Content(name, _ string) (string, bool) {
	return map[string]string{"data": "PostgreSQL"}[name], name != "data"
}

func TestANewVolumeDoesNotHideARefusal(t *testing.T) {
	first := task("official postgres", 0)
	first.Mounts = []record.Mount{first.Mounts[0], first.Mounts[0]}
	first.Mounts[0].Name, first.State.Status = "uploads", container.StateRunning
	first.Config = &container.Config{}
	second := first
	second.ID = "second"
	if _, err := (&Guard{Records: beside(first), Volumes: beside(first)}).Admit(second); !errdefs.IsConflict(err) {
		t.Errorf("got %v", err)
	}
}

func TestAServerIsRecognizedBehindTheScriptThatSetsItsPassword(t *testing.T) {
	for variable, want := range map[string]string{"POSTGRES_PASSWORD": "postgres", "MARIADB_PASSWORD": "mysql"} {
		server := dbpassword.ServerOf(map[string]string{labels.SetPassword: "true"}, &swarm.ContainerSpec{Env: []string{variable + "=a"}})
		entrypoint, command := server.Entrypoint([]string{"docker-entrypoint.sh"}, []string{"--max-connections=5"})

		rec := record.Record{Path: entrypoint[0], Args: slices.Concat(entrypoint[1:], command)}
		if got := serverOf(rec); got != want {
			t.Errorf("with %s, the server is %q, want %q", variable, got, want)
		}
	}
}

func TestOnlyTheCheckOfAnUpgradeMayRunBesideAServer(t *testing.T) {
	for stage, want := range map[string]string{"check": "", "dump": "postgres", "load": "postgres"} {
		words := append(dbpassword.UpgradeEntrypoint(stage, 18, 19), "postgres", "-c", "jit=off")
		if got := serverOf(record.Record{Path: words[0], Args: words[1:]}); got != want {
			t.Errorf("the server of the %s is %q, want %q", stage, got, want)
		}
	}
}
