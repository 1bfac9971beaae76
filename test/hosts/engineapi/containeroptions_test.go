//go:build root

package engineapi

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestContainerOptionsAsInDocker checks options whose effect needs the API, the engine and the kernel together.
func TestContainerOptionsAsInDocker(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "--daemon-arg=--icc=false", "--daemon-arg=--default-cgroupns-mode=private", "solo")
	f.CLI, f.Env = "docker", []string{"DOCKER_BUILDKIT=0"}
	f.Load("busybox", "solo")
	f.Do("solo", "network create inner")
	f.Do("solo", "run -d --pull never --name web --expose 80 --pids-limit 50 --mac-address 02:42:ac:11:00:02 busybox sh -c",
		"httpd -p 80; exec sleep 1000000")
	web := f.Do("solo", "inspect --format {{.NetworkSettings.Networks.bridge.IPAddress}} web")
	f.Do("solo", "run -d --pull never --name client --link web:first --link web:second busybox sleep 1000000")
	f.Do("solo", "network connect inner web")
	f.Eventually("the link is open", func() string { return f.Try("solo", "exec client nc -w 5 first 80").Err })
	// at returns the fleet for a client of an older API version.
	at := func(t *testing.T, version string) *fleet.Fleet {
		old := f.In(t)
		old.Env = []string{"DOCKER_API_VERSION=" + version}
		return old
	}
	build := func(f *fleet.Fleet, flags, run string) fleet.Result {
		dir := f.T.TempDir()
		fleet.WriteFile(f.T, filepath.Join(dir, "Dockerfile"), "FROM busybox\nRUN "+run+"\n")
		return f.Try("solo", "build "+flags, dir)
	}

	t.Run("rm --link", func(t *testing.T) {
		f := f.In(t)
		f.Do("solo", "rm --link client/first")
		if got := f.Do("solo", "exec client cat /etc/hosts"); strings.Contains(got, "first") || !strings.Contains(got, "second") {
			t.Errorf("/etc/hosts:\n%s", got)
		}
		f.Do("solo", "exec client nc -w 5 second 80")
		f.Do("solo", "rm --link client/second")
		f.Refused(1, "timed out", "solo", "exec client nc -w 1", web, "80")
	})
	t.Run("exec as an unknown user", func(t *testing.T) {
		f.In(t).Refused(1, "Error response from daemon: unable to find user nosuch", "solo", "exec -u nosuch web id")
	})
	t.Run("no limit of pids", func(t *testing.T) {
		f := f.In(t)
		for _, limit := range []string{"-1", "-2"} {
			f.Do("solo", "update web --pids-limit="+limit)
			if got := f.Do("solo", "inspect --format {{.HostConfig.PidsLimit}} web"); got != "0" {
				t.Errorf("after %s the limit is %s", limit, got)
			}
		}
	})
	t.Run("chosen MAC address", func(t *testing.T) {
		api := apiclient.NewRaw(f.In(t), "solo")
		for name, want := range map[string]string{"web": "02:42:ac:11:00:02", "client": ""} {
			_, body := api.Send("GET", "/v1.51/containers/"+name+"/json", nil)
			var c struct{ Config struct{ MacAddress string } }
			if err := json.Unmarshal(body, &c); err != nil || c.Config.MacAddress != want {
				t.Errorf("%s has %q: %v", name, c.Config.MacAddress, err)
			}
		}
	})
	t.Run("OOM score of builds", func(t *testing.T) {
		if r := build(f.In(t), "", "grep -x 1000 /proc/self/oom_score_adj"); r.Exit != 0 {
			t.Errorf("RUN is not killed first:\n%s%s", r.Out, r.Err)
		}
	})
	t.Run("cgroup namespace", func(t *testing.T) {
		f := f.In(t)
		if r := build(f, "", "! grep -v ':/$' /proc/self/cgroup"); r.Exit != 0 {
			t.Errorf("RUN sees the cgroups of the host:\n%s%s", r.Out, r.Err)
		}
		before141 := map[string]string{"1": "host", "2": "private"}[f.Do("solo", "info --format {{.CgroupVersion}}")]
		for version, want := range map[string]string{"1.40": before141, "1.41": "private"} {
			id := at(t, version).Do("solo", "create --pull never busybox true")
			if got := f.Do("solo", "inspect --format {{.HostConfig.CgroupnsMode}}", id); got != want {
				t.Errorf("API %s: %s, want %s", version, got, want)
			}
		}
	})
	t.Run("build in a network", func(t *testing.T) {
		f := f.In(t)
		inner := f.Do("solo", "inspect --format {{.NetworkSettings.Networks.inner.IPAddress}} web")
		if r := build(f, "--network inner", "nc -w 5 "+inner+" 80 && grep 127.0.0.11 /etc/resolv.conf && ! grep invalid /etc/hosts"); r.Exit != 0 {
			t.Errorf("%s%s", r.Out, r.Err)
		}
		if r := build(f, "--network nosuch", "true"); r.Exit == 0 || !strings.Contains(r.Err, "network nosuch not found") {
			t.Errorf("an unknown network: %s%s", r.Out, r.Err)
		}
	})
}
