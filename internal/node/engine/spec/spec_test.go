package spec

import (
	"encoding/json"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/hostinfo"
)

// roomy returns a host whose limits exceed the defaults of containers.
func roomy() hostinfo.Host {
	h := hostinfo.Host{Unified: true, RecursiveReadOnly: true, CPUs: 4, Capabilities: map[string]bool{
		"CAP_SYS_ADMIN": true, "CAP_NET_ADMIN": true, "CAP_SYS_RESOURCE": true,
	}}
	for _, c := range defaultCaps {
		h.Capabilities[c] = true
	}
	return h
}

// TestNew compares the OCI configurations for the requests in testdata with golden files, which an earlier
// version of the engine wrote.
func TestNew(t *testing.T) {
	notices := map[string]string{"limited": "the daemon does not have the capability CAP_SYS_TIME"}
	for _, name := range []string{"plain", "limited", "privileged", "joined"} {
		data, err := os.ReadFile(filepath.Join("testdata", name+".request.json"))
		if err != nil {
			t.Fatal(err)
		}
		var req struct {
			Daemon     struct{ Defaults Defaults }
			Config     *container.Config
			HostConfig *container.HostConfig
			Start      Start
		}
		if err := json.Unmarshal(data, &req); err != nil {
			t.Fatal(name, err)
		}
		d := Daemon{Host: roomy(), Defaults: req.Daemon.Defaults, CgroupParent: "/skep", Init: "/data/init"}
		rec := record.Record{ID: strings.Repeat("a", 64), Config: req.Config, HostConfig: req.HostConfig, Path: "sh", Args: []string{"-c", "x"}}
		s, said, err := d.New(rec, req.Start)
		if err != nil || strings.Join(said, "; ") != notices[name] {
			t.Fatal(name, said, err)
		}
		if (s.Linux.Seccomp == nil) != rec.HostConfig.Privileged {
			t.Errorf("%s: a filter of system calls: %t", name, s.Linux.Seccomp != nil)
		}
		// These depend on the host.
		s.Process.ApparmorProfile, s.Linux.Seccomp = "", nil
		s.Linux.MaskedPaths = slices.DeleteFunc(slices.Clone(s.Linux.MaskedPaths), func(p string) bool { return path.Base(p) == "thermal_throttle" })
		if rec.HostConfig.Privileged {
			s.Linux.Devices = nil
		}
		for i := range s.Linux.Devices {
			s.Linux.Devices[i].FileMode, s.Linux.Devices[i].UID, s.Linux.Devices[i].GID = nil, nil, nil
		}
		data, err = os.ReadFile(filepath.Join("testdata", name+".json"))
		if err != nil {
			t.Fatal(err)
		}
		got, err := json.MarshalIndent(s, "", " ")
		if d := cmp.Diff(string(data), string(got)+"\n"); err != nil || d != "" {
			t.Errorf("%s: %v %s", name, err, d)
		}
	}
}

// TestSmallHost checks that requests beyond the host's limits are reduced, with a notice.
func TestSmallHost(t *testing.T) {
	d := Daemon{Host: hostinfo.Host{OOMScore: 5}}
	rec := record.Record{Config: &container.Config{}, HostConfig: &container.HostConfig{
		OomScoreAdj: -3, CapAdd: []string{"NET_ADMIN"},
		Resources: container.Resources{Ulimits: []*container.Ulimit{{Name: "nofile", Soft: 1 << 40, Hard: 1 << 41}}},
	}}
	p, notices, err := d.Process(rec, specs.User{}, "")
	if err != nil {
		t.Fatal(err)
	}
	if *p.OOMScoreAdj != 5 || len(p.Capabilities.Bounding) > 0 || p.Rlimits[0].Hard >= 1<<41 || p.Rlimits[0].Soft > p.Rlimits[0].Hard {
		t.Errorf("process spec = %+v, want it clamped to the host's limits", p)
	}
	if len(notices) != 3 {
		t.Errorf("notices: %q", notices)
	}
}

func TestCgroupParentMayBeRelative(t *testing.T) {
	rec := record.Record{ID: "c1", HostConfig: &container.HostConfig{Resources: container.Resources{CgroupParent: "test"}}}
	if got := (Daemon{CgroupParent: "/skep"}).Cgroup(rec); got != "/test/c1" {
		t.Errorf("cgroup %q", got)
	}
}

func TestStopTimeout(t *testing.T) {
	three, five := 3, 5
	for _, c := range []struct {
		daemon, own *int
		want        int
	}{{nil, nil, 10}, {&three, nil, 3}, {&three, &five, 5}} {
		d := Daemon{Defaults: Defaults{StopTimeout: c.daemon}}
		if got := d.StopTimeout(&container.Config{StopTimeout: c.own}); got != c.want {
			t.Errorf("%d seconds, want %d", got, c.want)
		}
	}
}

// TestOrderOfMounts checks that a volume at /etc is mounted before the daemon's files in /etc, and that a
// mount at the path of such a file replaces it.
func TestOrderOfMounts(t *testing.T) {
	with := Start{
		Etc:   map[string]string{"hosts": "/data/hosts", "hostname": "/data/hostname"},
		Binds: []specs.Mount{{Destination: "/etc/hostname", Source: "/mine"}, {Destination: "/etc", Source: "/vol"}},
	}
	var got []string
	for _, m := range (Daemon{}).mounts(&container.HostConfig{}, with, security{}) {
		if strings.HasPrefix(m.Destination, "/etc") {
			got = append(got, m.Destination+" "+m.Source)
		}
	}
	if want := "/etc /vol, /etc/hostname /mine, /etc/hosts /data/hosts"; strings.Join(got, ", ") != want {
		t.Errorf("%s, want %s", strings.Join(got, ", "), want)
	}
}

func TestTasksAreKilledBeforeTheGatewayOnEveryHost(t *testing.T) {
	capable := map[string]bool{"CAP_SYS_RESOURCE": true}
	for name, c := range map[string]struct {
		host          hostinfo.Host
		gateway, task int
	}{
		"usual":              {hostinfo.Host{Capabilities: capable}, -400, 0},
		"a protected daemon": {hostinfo.Host{OOMScore: -500}, -400, 0},
		"no capability":      {hostinfo.Host{}, 0, 100},
		"a user namespace":   {hostinfo.Host{Capabilities: capable, InUserNamespace: true}, 0, 100},
		"the highest score":  {hostinfo.Host{OOMScore: 1000}, 1000, 1000},
	} {
		for requested, want := range map[int]int{-400: c.gateway, 0: c.task} {
			rec := record.Record{Swarm: true, Config: &container.Config{}, HostConfig: &container.HostConfig{OomScoreAdj: requested}}
			p, _, err := Daemon{Host: c.host}.Process(rec, specs.User{}, "")
			if err != nil {
				t.Fatal(err)
			}
			if *p.OOMScoreAdj != want {
				t.Errorf("%s: %d becomes %d, want %d", name, requested, *p.OOMScoreAdj, want)
			}
		}
	}
}
