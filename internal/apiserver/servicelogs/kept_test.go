package servicelogs

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/keptlog"
)

func TestKeptLogsAreMergedByTime(t *testing.T) {
	kept, _ := keptlog.Open(t.TempDir(), 1<<20)
	for id, seconds := range map[string][]int64{"a": {1, 4}, "b": {2, 3}, "c": {5, 7}, "listed": {6}, "foreign": {8}} {
		path, text := filepath.Join(t.TempDir(), "log"), ""
		for _, s := range seconds {
			text += fmt.Sprintf(`{"log":"%d\n","stream":"stdout","time":%q}`+"\n", s, time.Unix(s, 0).Format(time.RFC3339))
		}
		l := keptlog.Log{ServiceID: "s0", TaskID: id, Slot: 3, Created: time.Unix(seconds[0], 0), Ended: time.Unix(seconds[len(seconds)-1], 0)}
		if id == "foreign" {
			l.ServiceID = "s1"
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil || kept.Keep(l, path) != nil {
			t.Fatal(err)
		}
	}
	f := &fakeSwarm{
		tasks: func() []swarm.Task { return []swarm.Task{task("listed", "n1", swarm.TaskStateFailed)} },
		nodes: map[string]*fakeEngine{"n1": {kept: kept}, "unreachable": nil},
	}
	for want, opts := range map[string]Options{
		"a1 b2 b3 a4 c5 listed6 c7 ": {LogsOptions: engine.LogsOptions{Tail: -1}},
		"c5 listed6 c7 ":             {LogsOptions: engine.LogsOptions{Tail: 3}},
		"a4 c5 listed6 c7 ":          {LogsOptions: engine.LogsOptions{Tail: -1, Since: time.Unix(4, 0)}},
		"b2 c5 ":                     {LogsOptions: engine.LogsOptions{Tail: 2}, Grep: "[125]"},
	} {
		got := ""
		opts.Stdout = true
		err := (&Reader{Control: f.control(), Nodes: f}).Logs(t.Context(), "web", "", opts, func(bool) {}, func(e Entry) error {
			if got += e.TaskID + string(e.Line[:1]) + " "; e.Former != (e.TaskID != "listed") || e.Former && e.Slot != 3 {
				t.Errorf("%+v", e)
			}
			return nil
		})
		if got != want || err != nil {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}
