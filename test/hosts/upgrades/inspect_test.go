//go:build root

package upgrades

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/state/migrations"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// inspectAll returns the inspect output of every object of the machines and their swarm, except for the services
// that are updated during the test, with their tasks and containers.
func inspectAll(f *fleet.Fleet, machines, updated []string) map[string]any {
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
		if strings.HasPrefix(path, "/configs/") {
			expandData(v)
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
			name := first("Names")(c)
			if service, _, _ := strings.Cut(name, "."); slices.Contains(updated, service) {
				return ""
			}
			return name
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
	isUpdated := map[any]bool{} // by id
	for _, s := range apiclient.List[swarm.Service](f, m, "/services") {
		isUpdated[s.ID] = slices.Contains(updated, s.Spec.Name)
	}
	for _, noun := range []string{"nodes", "secrets", "configs", "services", "tasks"} {
		each(m, "/"+noun, func(thing map[string]any) string {
			if isUpdated[thing["ID"]] || isUpdated[thing["ServiceID"]] {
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

var newLabelNames = strings.NewReplacer("skep.schedule.zone", "skep.timezone", "skep.backup.pause", "skep.backup.freeze-timeout")

// expandData decodes the data of a config if it is JSON, as that of a stack's revision is, so that its fields are compared.
// Labels that were renamed get their new names.
func expandData(config map[string]any) {
	spec, _ := config["Spec"].(map[string]any)
	data, err := base64.StdEncoding.DecodeString(fmt.Sprint(spec["Data"]))

	var fields map[string]any
	if err == nil && json.Unmarshal([]byte(newLabelNames.Replace(string(data))), &fields) == nil {
		spec["Data"] = fields
	}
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
	{`/images/skep/(whoami|gateway):latest/json `, "each build has its own"},
	{`/networks/\S+ Options com.docker.network.bridge.name: it was skep0 and is docker0`, "the default bridge has Docker's name once nothing is in it"},
	{`/volumes/\S+ Labels com.docker.swarm.hostname\.`, "checkSealedVolume finds the host name where it is now"},
	{`/nodes/\S+ (Description Engine (EngineVersion|Plugins)|UpdatedAt|Version)`, "the node has another program"},
	{`/nodes/\S+ ManagerStatus Leader: `, "a leader that stops hands over to any other manager"},
	{`/services/\S+ (UpdatedAt|Version)`, "checkVersions and checkRewritten judge what was written"},
	{`/services/\S+ (Previous)?Spec Labels skep.(schedule.zone|backup.pause): .* and is <nil>`, "checkLabel finds their new names"},
	{`/configs/\S+ (UpdatedAt|Version)`, "migrations add fields to revisions"},
	{`/configs/\S+ Spec Data (File: |Stack Services \d+ Spec TaskTemplate ContainerSpec Env\b)`, "checkContents fills in their references"},
	{`/configs/\S+ Spec Labels skep.stack.outcome: .* and is <nil>`, "rememberRevisions finds the outcome in the history"},
	{`/skep/stacks \d+ (Revision|ConfigID|Outcome|Reason|Started|Ended|Author|Commit|Crashes|Progress|History|Risks)\b`, "they are in the history"},
	{`/skep/stacks \d+ (Newest|LastGood)\b`, "monitoring ends, and rememberStacks compares the revisions"},
	{`/skep/follows \d+ Runs\b`, "runs are revisions, which awaitCommit finds"},
	{`/tasks/\S+ (UpdatedAt|Version)`, "a task moves to the converted version of its spec"},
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
func checkRewritten(f *fleet.Fleet, before *store.Store, after store.View, updated []string) {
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
		if slices.Contains(updated, old.Spec.Name) {
			continue
		}
		want := *old
		want.Meta, want.FollowErr, want.ScaleErr = now.Meta, "", ""
		if old.SpecVersion > before.View().Index() { // the leader has converted the spec in another entry
			want.SpecVersion = now.SpecVersion
			if old.Allocated == old.SpecVersion {
				want.Allocated = now.SpecVersion
			}
		}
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
