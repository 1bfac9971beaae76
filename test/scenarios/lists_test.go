package scenarios

import (
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/test/hosts/fixtures/lists"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

var swarmLists = []lists.List{
	{Command: "node ls", Page: "node_ls", Name: "Hostname", Quiet: "ID", Keys: filters.Nodes, Filters: []string{
		"id=ID m1", "label=where=here m1 w1", "node.label=team=a m1", "membership=accepted m1 w1", "membership=pending", "name=m1 m1", "role=worker w1"}},
	{Command: "service ls", Page: "service_ls", Name: "Name", Quiet: "ID", Keys: filters.Services, Filters: []string{
		"id=ID one", "label=team=a one", "mode=global other", "name=on one", "runtime=container one other"}},
	{Command: "service ps one other", Page: "service_ps", Name: "Node", Quiet: "ID", None: "Error Ports", Keys: filters.Tasks, Filters: []string{
		"id=ID m1", "name=one m1", "name=one.1 m1", "node=m1 m1", "node=w1 w1", "desired-state=running m1 w1",
		"label=team=a m1", "runtime=container m1 w1", "service=one m1 w1", "up-to-date=true m1 w1", "_up-to-date=true m1 w1"}},
	{Command: "node ps w1", Page: "node_ps", Name: "Node", Quiet: "ID", None: "Error Ports", Filters: []string{
		"id=ID w1", "name=other w1", "desired-state=running w1 w1"}},
	{Command: "secret ls", Page: "secret_ls", Name: "Name", Quiet: "ID", Keys: filters.Payloads, Filters: []string{
		"id=ID one", "label=team=a one", "name=on one", "names=one one"}},
	{Command: "config ls", Page: "config_ls", Name: "Name", Quiet: "ID", Keys: filters.Payloads, Filters: []string{
		"id=ID one", "label=team=a one", "name=on one", "names=one one"}},
	{Command: "stack services st", Page: "stack_services", Name: "Name", Quiet: "ID", Filters: []string{
		"id=ID st_one", "name=st_one st_one", "mode=global st_other", "label=team=a st_one"}},
	{Command: "stack ps st", Page: "stack_ps", Name: "Node", Quiet: "ID", None: "Error Ports", Filters: []string{
		"id=ID m1", "name=st_one m1", "node=w1 w1"}},
	{Command: "stack ls", Page: "stack_ls", Name: "Name", None: "Orchestrator Namespace"}, // docker dropped these fields long ago
	{Command: "context ls", Page: "context_ls", Name: "Name"},
}

func TestListsOfASwarm(t *testing.T) {
	play(t, "--daemon-arg=--label=where=here m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Swarm([]string{"m1"}, []string{"w1"})
		f.Do("m1", "node update --label-add team=a m1")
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
		lists.Completes(f, map[string]string{
			"service logs": "other", "secret rm": "one", "stack ps": "st", "node update": "w1", "context use": "default",
		})
		lists.Check(f, swarmLists)
	})
}
