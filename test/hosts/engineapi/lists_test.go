//go:build root

package engineapi

import (
	"testing"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/test/hosts/fixtures/lists"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

var engineLists = []lists.List{
	{Command: "ps -a", Page: "container_ls", Name: "Names", Quiet: "ID", Keys: filters.Containers, Filters: []string{
		"ancestor=busybox one other", "ancestor=other:1 other", "annotation=who=me one", "before=other one", "since=one other", "exited=3 other",
		"expose=81/tcp one", "health=starting one", "health=none other", "id=ID one", "is-task=true", "is-task=false one other",
		"isolation=default one other", "label=team=a one", "label=team one other", "label=nosuch", "name=on one", "name=^/one$ one",
		"network=one one", "publish=8080 one", "status=running one", "status=exited other", "volume=one one", "volume=/data one"}},
	{Command: "image ls", Page: "image_ls", Name: "Repository", Quiet: "ID", Keys: filters.Images, Filters: []string{
		"before=other:1 one", "since=one:1 other", "dangling=true", "label=team=a one", "label!=team=a other", "reference=o* one other",
		"reference=one:2", "until=1h", "until=0s one other"}},
	{Command: "volume ls", Page: "volume_ls", Name: "Name", Quiet: "Name", Keys: filters.Volumes, Filters: []string{
		"dangling=false one", "dangling=true other", "driver=local one other", "driver=comb", "label=team=a one", "name=on one"}},
	{Command: "network ls", Page: "network_ls", Name: "Name", Quiet: "ID", Keys: filters.Networks, Filters: []string{
		"dangling=true other", "driver=bridge bridge one", "driver=overlay ingress other", "id=ID one", "label=team=a one", "name=on one",
		"scope=swarm ingress other", "type=custom ingress one other", "type=builtin bridge"}},
	{Command: "stats --no-stream", Page: "container_stats", Name: "Name"},
	{Command: "history one:1", Page: "image_history", Name: "ID", Quiet: "ID"},
	{Command: "system df", Page: "system_df", Name: "Type"},
}

func TestListsOfAHost(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	for _, line := range []string{
		"volume create --label team=a one", "volume create other", "network create --label team=a one", "network create -d overlay other",
		"run -d --name one --label team=a --annotation who=me --network one -v one:/data -p 8080:80 --expose 81 --health-cmd true --health-interval 1h busybox sleep 1000",
		fleet.CreateQuiet + "--name web --publish 8081:80 skep/whoami", // its task uses ingress
	} {
		f.Do("m1", line)
	}
	f.Do("m1", "commit -c", "LABEL team=a", "one", "one:1")
	f.Do("m1", "commit -c", "LABEL team=b", "one", "other:1")
	f.Refused(3, "", "m1", "run --name other --no-healthcheck --label team=b other:1 sh -c", "exit 3")
	f.Running("m1", "web", 1)
	lists.Completes(f, map[string]string{
		"stop": "one", "rm": "other", "run": "one:1", "volume rm": "other", "network rm": "one", "image rm": "other:1",
		"run --network": "one", "service create --network": "other",
	})
	lists.Check(f, engineLists)
}
