package engineapi

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// list is a list command and its expected output.
type list struct {
	command string
	page    string // the page of Docker's CLI reference that documents the fields
	name    string // the field that names a row
	quiet   string // the field that -q prints; empty if there is no -q
	none    string // fields that are expected to be empty
	keys    filters.Keys
	filters []string // KEY=VALUE, then the matching rows among those named here; ID is the first match's ID
}

var lists = []list{
	{"ps -a", "container_ls", "Names", "ID", "", filters.Containers, []string{
		"ancestor=busybox one other", "ancestor=other:1 other", "annotation=who=me one", "before=other one", "since=one other", "exited=3 other",
		"expose=81/tcp one", "health=starting one", "health=none other", "id=ID one", "is-task=true", "is-task=false one other",
		"isolation=default one other", "label=team=a one", "label=team one other", "label=nosuch", "name=on one", "name=^/one$ one",
		"network=one one", "publish=8080 one", "status=running one", "status=exited other", "volume=one one", "volume=/data one"}},
	{"image ls", "image_ls", "Repository", "ID", "", filters.Images, []string{
		"before=other:1 one", "since=one:1 other", "dangling=true", "label=team=a one", "label!=team=a other", "reference=o* one other",
		"reference=one:2", "until=1h", "until=0s one other"}},
	{"volume ls", "volume_ls", "Name", "Name", "", filters.Volumes, []string{
		"dangling=false one", "dangling=true other", "driver=local one other", "driver=comb", "label=team=a one", "name=on one"}},
	{"network ls", "network_ls", "Name", "ID", "", filters.Networks, []string{
		"dangling=true other", "driver=bridge bridge one", "driver=overlay ingress other", "id=ID one", "label=team=a one", "name=on one",
		"scope=swarm ingress other", "type=custom ingress one other", "type=builtin bridge"}},
	{"node ls", "node_ls", "Hostname", "ID", "", filters.Nodes, []string{
		"id=ID m1", "label=where=here m1 w1", "node.label=team=a m1", "membership=accepted m1 w1", "membership=pending", "name=m1 m1", "role=worker w1"}},
	{"service ls", "service_ls", "Name", "ID", "", filters.Services, []string{
		"id=ID one", "label=team=a one", "mode=global other", "name=on one", "runtime=container one other"}},
	{"service ps one other", "service_ps", "Node", "ID", "Error Ports", filters.Tasks, []string{
		"id=ID m1", "name=one m1", "name=one.1 m1", "node=m1 m1", "node=w1 w1", "desired-state=running m1 w1",
		"label=team=a m1", "runtime=container m1 w1", "service=one m1 w1", "up-to-date=true m1 w1", "_up-to-date=true m1 w1"}},
	{"node ps w1", "node_ps", "Node", "ID", "Error Ports", nil, []string{"id=ID w1", "name=other w1", "desired-state=running w1 w1"}},
	{"secret ls", "secret_ls", "Name", "ID", "", filters.Payloads, []string{"id=ID one", "label=team=a one", "name=on one", "names=one one"}},
	{"config ls", "config_ls", "Name", "ID", "", filters.Payloads, []string{"id=ID one", "label=team=a one", "name=on one", "names=one one"}},
	{"stack services st", "stack_services", "Name", "ID", "", nil, []string{"id=ID st_one", "name=st_one st_one", "mode=global st_other", "label=team=a st_one"}},
	{"stack ps st", "stack_ps", "Node", "ID", "Error Ports", nil, []string{"id=ID m1", "name=st_one m1", "node=w1 w1"}},
	{"stack ls", "stack_ls", "Name", "", "Orchestrator Namespace", nil, nil}, // docker dropped these fields long ago
	{"context ls", "context_ls", "Name", "", "", nil, nil},
	{"stats --no-stream", "container_stats", "Name", "", "", nil, nil},
	{"history one:1", "image_history", "ID", "ID", "", nil, nil},
	{"system df", "system_df", "Type", "", "", nil, nil},
}

// TestLists checks that each list command has every field in Docker's reference and applies every
// filter that the daemon knows.
func TestLists(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "--daemon-arg=--label=where=here", "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	for _, line := range []string{
		"volume create --label team=a one", "volume create other", "network create --label team=a one", "network create -d overlay other",
		"run -d --name one --label team=a --annotation who=me --network one -v one:/data -p 8080:80 --expose 81 --health-cmd true --health-interval 1h busybox sleep 1000",
		"node update --label-add team=a m1",
	} {
		f.Do("m1", line)
	}
	f.Do("m1", "commit -c", "LABEL team=a", "one", "one:1")
	f.Do("m1", "commit -c", "LABEL team=b", "one", "other:1")
	f.Refused(3, "", "m1", "run --name other --no-healthcheck --label team=b other:1 sh -c", "exit 3")
	dir := t.TempDir()
	fleet.WriteFile(t, filepath.Join(dir, "value"), "x")
	fleet.WriteFile(t, filepath.Join(dir, "stack.yaml"), `services:
  one: {image: busybox, command: [sleep, "1000"], deploy: {labels: {team: a}, placement: {constraints: [node.hostname == m1]}}}
  other: {image: busybox, command: [sleep, "1000"], deploy: {mode: global, placement: {constraints: [node.hostname == w1]}}}
`)
	for _, line := range []string{
		"service create -d --no-resolve-image --name one --label team=a --constraint node.hostname==m1 --publish 8081:80 busybox sleep 1000",
		"service create -d --no-resolve-image --name other --mode global --constraint node.hostname==w1 busybox sleep 1000",
		"secret create -l team=a one " + dir + "/value", "secret create other " + dir + "/value",
		"config create -l team=a one " + dir + "/value", "config create other " + dir + "/value",
		"stack deploy --detach --resolve-image never -c " + dir + "/stack.yaml st",
	} {
		f.Do("m1", line)
	}
	for _, service := range []string{"one", "other", "st_one", "st_other"} {
		f.Running("m1", service, 1)
	}
	for line, want := range map[string]string{ // shell completion
		"stop": "one", "rm": "other", "run": "one:1", "volume rm": "other", "network rm": "one", "image rm": "other:1", "service logs": "other",
		"secret rm": "one", "stack ps": "st", "node update": "w1", "context use": "default", "run --network": "one", "service create --network": "other",
	} {
		if out := f.Do("m1", "__completeNoDesc "+line, ""); !slices.Contains(strings.Split(out, "\n"), want) {
			t.Errorf("%s completes to\n%s\nwant %s among it", line, out, want)
		}
	}
	reference := docs(t)
	for _, l := range lists {
		t.Run(strings.ReplaceAll(l.command, " ", "-"), func(t *testing.T) { l.check(f.In(t), reference) })
	}
}

// docs returns the directory of Docker's CLI reference, in the docker/cli module that skep depends on.
func docs(t *testing.T) string {
	t.Helper()
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/docker/cli").Output()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(strings.TrimSpace(string(dir)), "docs", "reference", "commandline")
}

var placeholder = regexp.MustCompile("(?m)^\\| `\\.([A-Za-z0-9]+)`")

func (l list) check(f *fleet.Fleet, reference string) {
	page, err := os.ReadFile(filepath.Join(reference, l.page+".md"))
	if err != nil {
		f.T.Fatal(err)
	}
	column := func(field string, more ...string) []string {
		out := f.Try("m1", l.command+" --format", append([]string{"{{." + field + "}}"}, more...)...).Out
		return strings.Split(strings.TrimSuffix(out, "\n"), "\n")
	}
	for _, m := range placeholder.FindAllStringSubmatch(string(page), -1) {
		field := strings.Replace(m[1]+" ", "Label ", `Label "team"`, 1)
		if empty := strings.Join(column(field), "") == ""; empty != slices.Contains(strings.Fields(l.none), m[1]) {
			f.T.Errorf("%s: .%s is empty: %v", l.command, field, empty)
		}
	}
	rows := column(l.name)
	if table := f.Do("m1", l.command); strings.Count(table, "\n") != len(rows) {
		f.T.Errorf("%s: %d rows, and as a table\n%s", l.command, len(rows), table)
	}
	if json := f.Do("m1", l.command+" --format json"); strings.Count("\n"+json, "\n{") != len(rows) {
		f.T.Errorf("%s: %d rows, and as JSON\n%s", l.command, len(rows), json)
	}
	if l.quiet == "" {
		return
	}
	ids := column(l.quiet)
	if quiet := strings.Fields(f.Do("m1", l.command+" -q")); !slices.EqualFunc(quiet, ids, strings.HasPrefix) {
		f.T.Errorf("%s -q: %q, want %q", l.command, quiet, ids)
	}
	named, tried := map[string]bool{}, filters.Keys{}
	for _, try := range l.filters {
		for _, name := range strings.Fields(try)[1:] {
			named[name] = true
		}
	}
	for _, try := range l.filters {
		filter, who, _ := strings.Cut(try, " ")
		want := strings.Fields(who)
		key, value, _ := strings.Cut(filter, "=")
		if value == "ID" {
			filter = key + "=" + ids[slices.Index(rows, want[0])]
		}
		tried = append(tried, key)
		got := slices.DeleteFunc(column(l.name, "--filter", filter), func(name string) bool { return !named[name] })
		if slices.Sort(got); !slices.Equal(got, want) {
			f.T.Errorf("%s --filter %s: %q, want %q", l.command, filter, got, want)
		}
	}
	for _, key := range l.keys {
		if !slices.Contains(tried, key) {
			f.T.Errorf("%s: nobody has tried the filter %s", l.command, key)
		}
	}
}
