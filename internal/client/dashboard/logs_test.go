package dashboard

import (
	"strings"
	"testing"
)

func TestTheLogsOfAStackAreDownloadedInOrder(t *testing.T) {
	d := swarmOfTwo()
	d.setWeb(`"Image"`, `"TTY":true,"Image"`)
	d.answers["/services/s2"] = strings.NewReplacer("s1", "s2", "_web", "_db").Replace(d.answers["/services/s1"])
	d.answers["/services"] = "[" + d.answers["/services/s1"] + "," + d.answers["/services/s2"] + "]"
	d.answers["/services/s1/logs"] = "2026-01-01T00:00:01Z one\n2026-01-01T00:00:03Z three\n"
	d.answers["/services/s2/logs"] = "2026-01-01T00:00:02Z two\n2026-01-01T00:00:05Z late\n"
	_, got := open(t, d).get("/ui/logs/download?stack=shop&until=2026-01-01T00:00:04Z")
	if want := "2026-01-01T00:00:01Z web one\n2026-01-01T00:00:02Z db two\n2026-01-01T00:00:03Z web three\n"; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
