//go:build root

package upgrades

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/state/migrations"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/testregistry"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// populate runs the scripts in testdata/stored for a release, with that release's command line. They write
// their files to dir, and get the further variables in vars.
func populate(f *fleet.Fleet, bin, commit, dir string, ca *testca.CA, vars []string) {
	f.T.Helper()
	if err := os.Symlink(bin, filepath.Join(dir, "skep")); err != nil {
		f.T.Fatal(err)
	}
	acme := strings.Replace(ca.Flags, "--acme-ca-cert", "--acme-ca", 1) // which all releases take
	env := []string{
		"PATH=" + dir + ":" + os.Getenv("PATH"), "DOCKER_HOST=unix://" + f.Socket("m1"),
		"dir=" + dir, "images=" + filepath.Join(fleet.Repo(), ".cache", "images"), "DOCKER_CONFIG=" + dir,
		"acme=" + acme, "issuer=" + issuer(f, dir),
		"hub=" + testregistry.Start(f, func(w http.ResponseWriter, r *http.Request, next http.Handler) { next.ServeHTTP(w, r) }),
	}
	f = f.In(f.T)
	f.Timeout = 3 * fleet.CmdTimeout // a script has about a hundred commands
	for _, script := range []string{"all.sh", commit[:7] + ".sh"} {
		script = filepath.Join("testdata", "stored", script)
		if _, err := os.Stat(script); err != nil {
			continue // the release has no script of its own
		}
		if r := f.Exec(append(env, vars...), "bash", "-x", script); r.Exit != 0 {
			f.T.Fatalf("%s: exit %d\n%s%s", script, r.Exit, r.Out, r.Err)
		}
	}
}

// settle waits until no service is updating and every task has reached its desired state or ended.
func settle(f *fleet.Fleet, machine string) {
	f.T.Helper()
	f.Eventually("all tasks have come to rest", func() string {
		var tasks []swarm.Task
		var services []swarm.Service
		if err := errors.Join(f.Call(machine, "GET", "/tasks", nil, &tasks), f.Call(machine, "GET", "/services", nil, &services)); err != nil {
			return err.Error()
		}
		for _, s := range services {
			if s.UpdateStatus != nil && s.UpdateStatus.State == swarm.UpdateStateUpdating {
				return "service " + s.Spec.Name + " is being updated"
			}
		}
		for _, t := range tasks {
			if t.Status.State != t.DesiredState && !fleet.Ended(t.Status.State) {
				return fmt.Sprintf("task %s of service %s is %s %s: %s", t.ID, t.ServiceID, t.Status.State, t.Status.Message, t.Status.Err)
			}
		}
		return ""
	})
}

// sleepers returns the PIDs of the containers' sleep processes, which must survive an upgrade.
func sleepers(f *fleet.Fleet, machines []string) (all string) {
	f.T.Helper()
	for _, m := range machines {
		all += m + " " + strings.Join(strings.Fields(f.Inside(m, "pgrep -x sleep | sort -n")), " ") + "\n"
	}
	return all
}

// startTraffic sends requests continuously to a service and a standalone container, on new and on
// kept-alive connections. end stops them and reports lost requests.
func startTraffic(f *fleet.Fleet, machines []string) (end func(when string)) {
	f.T.Helper()
	addrs := []string{f.IP("m1") + ":8081"}
	for _, m := range machines {
		addrs = append(addrs, f.IP(m)+":8080")
	}
	loads := map[string]*workload.Counter{}
	for _, addr := range addrs {
		for how, kept := range map[string]bool{"new connections": false, "kept connections": true} {
			c := &http.Client{Timeout: webclient.GaveUp, Transport: &http.Transport{DisableKeepAlives: !kept, DialContext: dialFromNextPort}}
			loads[how+" to "+addr] = workload.Repeat([]string{addr}, func(addr string) error { return page(c, addr) })
		}
	}
	return func(when string) {
		f.T.Helper()
		for _, what := range slices.Sorted(maps.Keys(loads)) {
			l := loads[what]
			if l.End(); l.Lost > 0 || l.Asked == 0 {
				f.T.Errorf("%s: %s: %d of %d requests were lost; the last: %v", when, what, l.Lost, l.Asked, l.Last)
			}
		}
	}
}

// lastSourcePort counts the connections of dialFromNextPort.
var lastSourcePort atomic.Uint32

// dialFromNextPort gives each connection its own source port. The kernel may use one port for
// several nodes, and a task that 0adf334 has started confuses such connections.
func dialFromNextPort(ctx context.Context, network, addr string) (net.Conn, error) {
	const first, count = 10_000, 22_000 // below the kernel's range
	for {
		d := net.Dialer{LocalAddr: &net.TCPAddr{Port: first + int(lastSourcePort.Add(1)%count)}}
		if c, err := d.DialContext(ctx, network, addr); !errors.Is(err, syscall.EADDRINUSE) {
			return c, err
		}
	}
}

func page(c *http.Client, addr string) error {
	r, err := c.Get("http://" + addr + "/")
	if err != nil {
		return err
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err == nil && webclient.ParseWhoami(string(b))["Task"] == "" {
		err = fmt.Errorf("%s answered %q", r.Status, b)
	}
	return err
}

// inspectAll returns the inspect output of every object of the machines and their swarm.
func inspectAll(f *fleet.Fleet, machines []string) map[string]any {
	f.T.Helper()
	all := map[string]any{}
	add := func(machine, path string) {
		v := map[string]any{}
		if err := f.Call(machine, "GET", path, nil, &v); err != nil {
			f.T.Fatal(err)
		}
		if strings.HasPrefix(path, "/networks/") {
			delete(v, "Containers") // containers list their networks too, and those of web change
			delete(v, "Status")
		}
		all[machine+" "+path] = v
	}
	each := func(machine, list string, name func(map[string]any) string, path string) {
		var things []map[string]any
		if err := f.Call(machine, "GET", list, nil, &things); err != nil {
			f.T.Fatal(err)
		}
		for _, thing := range things {
			if n := name(thing); n != "" {
				add(machine, fmt.Sprintf(path, n))
			}
		}
	}
	field := func(key string) func(map[string]any) string {
		return func(thing map[string]any) string { return fmt.Sprint(thing[key]) }
	}
	first := func(key string) func(map[string]any) string {
		return func(thing map[string]any) string {
			names, _ := thing[key].([]any)
			if len(names) == 0 {
				return ""
			}
			return strings.TrimPrefix(fmt.Sprint(names[0]), "/")
		}
	}
	for _, m := range machines {
		each(m, "/containers/json?all=1", func(c map[string]any) string {
			if name := first("Names")(c); !strings.HasPrefix(name, "web.") { // web is updated during the test
				return name
			}
			return ""
		}, "/containers/%s/json")
		each(m, "/images/json", first("RepoTags"), "/images/%s/json")
		each(m, "/networks", field("Id"), "/networks/%s")
		var volumes struct{ Volumes []struct{ Name string } }
		if err := f.Call(m, "GET", "/volumes", nil, &volumes); err != nil {
			f.T.Fatal(err)
		}
		for _, v := range volumes.Volumes {
			add(m, "/volumes/"+v.Name)
		}
	}
	m := machines[0]
	add(m, "/swarm")
	for _, noun := range []string{"nodes", "secrets", "configs", "services", "tasks"} {
		var services []swarm.Service
		if err := f.Call(m, "GET", "/services", nil, &services); err != nil {
			f.T.Fatal(err)
		}
		updated := slices.IndexFunc(services, func(s swarm.Service) bool { return s.Spec.Name == "web" })
		each(m, "/"+noun, func(thing map[string]any) string {
			if id := services[updated].ID; thing["ID"] == id || thing["ServiceID"] == id {
				return ""
			}
			if spec, _ := thing["Spec"].(map[string]any); noun == "services" {
				return fmt.Sprint(spec["Name"])
			}
			return fmt.Sprint(thing["ID"])
		}, "/"+noun+"/%s")
	}
	return all
}

// differences lists the changes of inspect output that an upgrade may cause, each with its reason.
var differences = []struct{ what, why string }{
	{`/containers/\S+/json Image: `, "an image's id is the digest of its index or manifest, as with Docker today"},
	{`/containers/\S+/json HostConfig Ulimits: `, "the daemon's limits are shown beside the container's own, as with Docker"},
	{`/containers/\S+/json LogPath: .* and is $`, "Docker names no file for the driver local"},
	{`/containers/\S+/json Mounts: .*Type:tmpfs`, "Docker does not count --tmpfs among the mounts"},
	{`/containers/\S+/json State Health `, "health checks go on"},
	{`/images/\S+/json (Id|RepoDigests|Size|GraphDriver|Metadata)`, "an image is its index or manifest with all below it, as with Docker today"},
	{`/images/\S+/json Descriptor platform `, "the build that made the image showed it until its daemon restarted"},
	{`/images/skep/whoami:latest/json `, "each build has its own"},
	{`/networks/\S+ Options com.docker.network.bridge.name: it was skep0 and is docker0`, "the default bridge has Docker's name once nothing is in it"},
	{`/volumes/\S+ Labels com.docker.swarm.hostname\.`, "checkSealedVolume finds the host name where it is now"},
	{`/nodes/\S+ (Description Engine (EngineVersion|Plugins)|UpdatedAt|Version)`, "the node has another program"},
	{`/nodes/\S+ ManagerStatus Leader: `, "a leader that stops hands over to any other manager"},
	{`/services/\S+ (UpdatedAt|Version)`, "checkVersions and checkRewritten judge what was written"},
	{`/services/\S+ (Previous)?Spec Labels skep.(schedule.zone|backup.pause): .* and is <nil>`, "checkLabel finds their new names"},
	{`/swarm (UpdatedAt|Version)`, "the state is in another format"},
}

// checkUnchanged compares the inspect output before and after an upgrade, field by field. New
// fields and objects are allowed.
func checkUnchanged(f *fleet.Fleet, before, after map[string]any) {
	f.T.Helper()
	for _, what := range slices.Sorted(maps.Keys(before)) {
		now, there := after[what]
		if !there {
			f.T.Errorf("%s is gone", what)
			continue
		}
		for _, d := range fieldsChanged(what, before[what], now) {
			if !slices.ContainsFunc(differences, func(x struct{ what, why string }) bool { return regexp.MustCompile(x.what).MatchString(d) }) {
				f.T.Error(d)
			}
		}
	}
}

// checkVersions checks that the version and the time of update that inspect shows of a service lie between those that
// it showed before the upgrade and those in a later state. So they stay the same unless the service was written.
func checkVersions(f *fleet.Fleet, machine string, before, after map[string]any, later store.View) {
	f.T.Helper()
	meta := func(shown any) (m swarm.Meta) {
		text, err := json.Marshal(shown)
		if err := errors.Join(err, json.Unmarshal(text, &m)); err != nil {
			f.T.Fatal(err)
		}
		return m
	}
	for _, s := range later.Services() {
		what := machine + " /services/" + s.Spec.Name
		if before[what] == nil {
			continue
		}
		was, is := meta(before[what]), meta(after[what])
		if is.Version.Index < was.Version.Index || is.Version.Index > s.Version {
			f.T.Errorf("%s Version: it was %v, is %v, and is stored as %v", what, was.Version, is.Version, s.Version)
		}
		if is.UpdatedAt.Before(was.UpdatedAt) || is.UpdatedAt.After(s.UpdatedAt) {
			f.T.Errorf("%s UpdatedAt: it was %v, is %v, and is stored as %v", what, was.UpdatedAt, is.UpdatedAt, s.UpdatedAt)
		}
	}
}

// checkRewritten compares all stored fields of the services after an upgrade with what the migrations make of them. A
// leader may record that a registry or a measurement has failed, but that must be over at the end.
func checkRewritten(f *fleet.Fleet, before *store.Store, after store.View) {
	f.T.Helper()
	converted := before.Fork()
	if err := migrations.Apply(converted, time.Now()); err != nil {
		f.T.Fatal(err)
	}

	for _, old := range converted.View().Services() {
		now := after.Service(old.ID)
		if now == nil {
			f.T.Errorf("service %s is gone", old.Spec.Name)
			continue
		}
		if old.Spec.Name == "web" {
			continue
		}
		want := *old
		want.Meta, want.FollowErr, want.ScaleErr = now.Meta, "", ""
		if now.FollowErr == old.FollowErr && now.ScaleErr == old.ScaleErr {
			want.FollowErr, want.ScaleErr = old.FollowErr, old.ScaleErr
		}

		was, err1 := json.Marshal(&want)
		is, err2 := json.Marshal(now)
		if err := errors.Join(err1, err2); err != nil {
			f.T.Fatal(err)
		}
		if !slices.Equal(was, is) {
			f.T.Errorf("service %s was stored as\n%s\nand is\n%s", old.Spec.Name, was, is)
		}
	}
}

// fieldsChanged lists the fields of was that have a different value in is.
func fieldsChanged(at string, was, is any) (all []string) {
	switch was := was.(type) {
	case map[string]any:
		now, _ := is.(map[string]any)
		for _, k := range slices.Sorted(maps.Keys(was)) {
			all = append(all, fieldsChanged(at+" "+k, was[k], now[k])...)
		}
		return all
	case []any:
		if now, _ := is.([]any); len(now) == len(was) {
			for i := range was {
				all = append(all, fieldsChanged(fmt.Sprintf("%s %d", at, i), was[i], now[i])...)
			}
			return all
		}
	}
	if v := reflect.ValueOf(was); was == nil || v.IsZero() && is == nil || reflect.DeepEqual(was, is) {
		return nil
	}
	return []string{fmt.Sprintf("%s: it was %v and is %v", at, was, is)}
}

// checkStillUsable uses the stored objects, to check what inspect does not show.
func checkStillUsable(f *fleet.Fleet) {
	f.T.Helper()
	for _, c := range []struct{ line, want string }{
		{"exec all cat /changed /data/file", "changed\nkept"},
		{"logs all", "in the log"},
		{"logs ended", "to the end"},
		{"diff ended", "A /changed"},
		{"start -a made", "made"},
		{"run --rm -v data:/data busybox cat /data/file", "kept"},
		{"start stopped", "stopped"},
		{"exec stopped cat /anonymous/file", "kept"},
		{"unpause paused", "paused"},
		{"exec paused echo goes on", "goes on"},
		{"exec member ping -c1 fully", "1 packets received"},
		{"exec two ping -c1 all", "1 packets received"},
		{"ps --filter ancestor=busybox --filter name=^all$ --format {{.Image}}", "busybox"},
		{"service logs --raw full", "in the log"},
	} {
		if r := f.Try("m1", c.line); r.Exit != 0 || !strings.Contains(r.Out, c.want) {
			f.T.Errorf("%s: exit %d, want %q in\n%s%s", c.line, r.Exit, c.want, r.Out, r.Err)
		}
	}
	gone := f.Do("m1", "image prune -af")
	if !strings.Contains(gone, "unused:1") {
		f.T.Errorf("prune leaves unused:1:\n%s", gone)
	}
	for _, image := range []string{"busybox", "imported:1", "tagged:1"} {
		if strings.Contains(gone, "untagged: "+image) {
			f.T.Errorf("prune took %s away, which is in use:\n%s", image, gone)
		}
	}
	f.Refused(1, "conflict: unable to remove repository reference", "m1", "rmi imported:1")
	for _, c := range strings.Fields(f.Do("m1", "ps -aq --filter name=^made$ --filter name=^ofnameless$")) {
		f.Do("m1", "start "+c) // their images have one tag, or none
	}
	for _, service := range []string{"full", "every", "changed", "stack_one"} {
		f.Do("m1", "service update --detach --force "+service)
	}
	settle(f, "m1")
}
