package migrate

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/volume"
)

func TestFinishRefusesToEmptyABindMount(t *testing.T) {
	const task = `"Labels":{"com.docker.swarm.task.id":"1"},`
	for text, want := range map[string]string{
		`"Mounts":[{"Source":"/d/volumes/db/_data"}]`:                 "container c mounts /d/volumes/db/_data",
		`"Mounts":[{"Source":"/d/volumes"}]`:                          "would become empty",
		`"Mounts":[{"Source":"/d/volumes/db/_data","Name":"db"}]`:     "",
		`"Mounts":[{"Source":"/d/volumes-old"}]`:                      "",
		task + `"State":"running","Mounts":[{"Source":"/d/volumes"}]`: "would become empty",
		task + `"State":"exited","Mounts":[{"Source":"/d/volumes"}]`:  "",
	} {
		if err := (&node{Root: "/d"}).checkBinds(decode[[]container.Summary](t, `[{"Names":["/c"],`+text+`}]`)); !fails(err, want) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestDockersDirectoryMayBeDeletedOnlyIfNothingIsLeftThere(t *testing.T) {
	const safe = "you can purge"
	for name, c := range map[string]struct {
		volume, mount, plugin string // members of JSON objects
		entries, filled       string // what the data root has
		unmoved               []string
		want                  string
	}{
		"Docker's own files":        {entries: "overlay2 volumes", want: safe},
		"a volume's former path":    {mount: `"Name":"db","Source":"/d/volumes/db/_data"`, want: safe},
		"a similar directory":       {mount: `"Source":"/data/x"`, want: safe},
		"a volume on that disk":     {volume: `"Mountpoint":"/d/skep-volumes/db"`, entries: "skep-volumes", want: "skep uses skep-volumes there"},
		"a volume's device":         {volume: `"Options":{"device":"/d/own/x"}`, want: "skep uses own there"},
		"a bind mount":              {mount: `"Source":"/d/containers"`, want: "skep uses containers there"},
		"a plugin's mount":          {plugin: `"Source":"/d/plugins/state"`, want: "skep uses plugins there"},
		"a volume that stayed":      {filled: "/d/volumes/old/_data", want: "not migrated:\n  - /d/volumes/old"},
		"the user's own directory":  {entries: "dumps", want: "not migrated:\n  - /d/dumps"},
		"what the plan listed lost": {unmoved: []string{"the files of plugin p"}, want: "- the files of plugin p"},
	} {
		n := &node{Root: "/d", Unmoved: append([]string{}, c.unmoved...), host: &host{}}
		volumes := decode[[]volume.Volume](t, `[{`+c.volume+`}]`)
		needed := n.pathsInUse(volumes, decode[[]container.Summary](t, `[{"Mounts":[{`+c.mount+`}]}]`),
			decode[[]plugin.Plugin](t, `[{"Settings":{"Mounts":[{`+c.plugin+`}]}}]`))
		output := map[string][]string{"entry": strings.Fields(c.entries), "filled": strings.Fields(c.filled)}
		if got := findLeftovers(n, output, volumes, needed).advice(n.Root); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s", name, got)
		}
		if n.Unmoved = nil; strings.Contains(findLeftovers(n, output, volumes, needed).advice(n.Root), safe) {
			t.Errorf("%s: an inventory of skep 1.1 cannot show that nothing is left", name)
		}
	}
}
