//go:build root

package engineapi

import (
	"archive/tar"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestUserNamespaces checks that with userns-remap a container's root is unprivileged on the host,
// transparently to the container. Files keep their unmapped owners on disk, so the daemon can be
// started with or without the option.
func TestUserNamespaces(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "--daemon-arg=--userns-remap=default", "--daemon-arg=--debug", "u1")
	f.Load("busybox", "u1")
	f.Load("nginx", "u1")
	says := func(want, line string, more ...string) {
		t.Helper()
		if got := f.Do("u1", line, more...); got != want {
			t.Errorf("%s %q: %q, not %q", line, more, got, want)
		}
	}
	if out := f.Do("u1", "info --format {{.SecurityOptions}}"); !strings.Contains(out, "name=userns") {
		t.Errorf("info has %s", out)
	}

	f.Do("u1", "run -d --name web -p 8080:80 -v logs:/var/log/nginx -v data:/data nginx")
	f.Eventually("nginx answers", func() string {
		if r := f.Exec(nil, "curl", "-sf", "http://"+f.IP("u1")+":8080"); r.Exit != 0 {
			return r.Err
		}
		return ""
	})
	pid := f.Do("u1", "inspect --format {{.State.Pid}} web")
	if r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "u1", "stat -c %u /proc/"+pid); strings.TrimSpace(r.Out) == "0" || r.Exit != 0 {
		t.Errorf("the container's root is the host's: %+v", r)
	}
	says("0:0 33:33", "exec web sh -c", `touch /data/a /data/b /b; chown 33:33 /data/b /b; echo $(stat -c %u:%g /data/a /b)`)

	// Copies in and out show unmapped owners.
	dir := t.TempDir()
	fleet.WriteFile(t, filepath.Join(dir, "in"), "in")
	f.Do("u1", "cp "+filepath.Join(dir, "in")+" web:/data/in")
	f.Do("u1", "cp "+filepath.Join(dir, "in")+" web:/in")
	says("0:0\n0:0", "exec web sh -c", "stat -c %u:%g /in /data/in")
	if h, err := tar.NewReader(strings.NewReader(f.Try("u1", "cp web:/b -").Out)).Next(); err != nil || h.Uid != 33 || h.Gid != 33 {
		t.Errorf("a copy says %+v, %v", h, err)
	}
	f.Do("u1", "commit web made")
	for _, users := range []string{"", "--userns=host "} {
		says("0:0\n33:33\n33:33", "run --rm "+users+"-v data:/data made sh -c", "stat -c %u:%g /in /b /data/b")
	}
	says("0 0 4294967295", "run --rm --userns=host busybox sh -c", "echo $(cat /proc/self/uid_map)")
	says("nginx", "run --rm --network container:web --pid container:web busybox sh -c", "set -- $(cat /proc/1/comm); echo $1")
	says("lo", "run --rm --network none busybox ls /sys/class/net")
	says("0 lo", "run --rm --network none busybox sh -c", "echo $(id -u) $(ls /sys/class/net)")
	says("65534", "run --rm -v /etc:/host busybox sh -c", "stat -c %u /host/passwd")

	for line, words := range map[string]string{
		"--privileged":        "privileged mode is incompatible with user namespaces.  You must run the container in the host namespace when running privileged mode",
		"--network host":      "cannot share the host's network namespace when user namespaces are enabled",
		"--pid host":          "cannot share the host PID namespace when user namespaces are enabled",
		"--pid container:web": "only together with its network",
	} {
		f.Refused(125, words, "u1", "run --rm "+line+" busybox true")
	}
	f.Do("u1", "run --rm --privileged --network host --pid host --userns=host busybox true")

	// A task's root can read a secret that only root may read.
	f.Do("u1", "swarm init --advertise-addr eth0")
	fleet.WriteFile(t, filepath.Join(dir, "secret"), "sesame")
	f.Do("u1", "secret create s "+filepath.Join(dir, "secret"))
	f.Do("u1", "service create --detach --name job --secret source=s,mode=0400 --restart-condition none busybox cat /run/secrets/s")
	f.Eventually("the task reads its secret", func() string {
		if out := f.Try("u1", "service logs --raw job"); strings.TrimSpace(out.Out) != "sesame" {
			return out.Out + out.Err
		}
		return ""
	})

	f.Do("u1", "service create --detach --name page -p 8081:80 skep/whoami")
	webclient.Served(f, "u1", "http://page.example.com:8081/", nil, http.StatusOK)

	// A restarted daemon finds the container and can restart it.
	f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "u1", "kill -9 $(cat /run/skep.pid)")
	f.Eventually("the daemon is back", func() string { return f.Try("u1", "exec web sh -c :").Err })
	f.Do("u1", "restart -t 1 web")
	says("33:33", "exec web sh -c", "stat -c %u:%g /b")
	f.Do("u1", "rm -f web")
}
