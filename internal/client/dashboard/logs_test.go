package dashboard

import (
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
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

// logFrame returns a line of a stream without a terminal. Stream 1 is stdout, and 2 is stderr.
func logFrame(stream byte, line string) string {
	return string([]byte{stream, 0, 0, 0, 0, 0, 0, byte(len(line) + 1)}) + line + "\n"
}

func TestASearchOfALogIgnoresTheNamesOfTasks(t *testing.T) {
	d := swarmOfTwo()
	d.setWeb(`"Image"`, `"TTY":true,"Image"`)
	d.answers["/services/s1/logs"] = "2026-01-01T00:00:01Z ready\n2026-01-01T00:00:02Z a websocket has closed\n"

	_, got := open(t, d).get("/ui/logs/download?stack=shop&q=web")
	contains(t, got, "websocket")
	omits(t, got, "ready")
}

func TestALogThatBreaksOffHasNotEnded(t *testing.T) {
	d := swarmOfTwo()
	d.answers["/services/s1/logs"] = logFrame(1, "2026-01-01T00:00:01Z a=b ready") + logFrame(3, "the node is gone")

	_, got := open(t, d).get("/ui/logs?service=s1")
	contains(t, got, "ready", "event: fail", "the node is gone")
	omits(t, got, "event: end")
}

func TestEachStartOfAContainerOpensItsLogAgain(t *testing.T) {
	owner := regexp.MustCompile(`data-own="[^"]*"`)
	logAfter := func(start string) string {
		d := swarmOfTwo()
		d.answers["/containers/c1/json"] = `{"Id":"c1","Name":"/web","State":{"Running":true,"StartedAt":"` + start + `"}}`
		_, page := open(t, d).get("/ui/containers/c1/logs")
		return owner.FindString(page)
	}

	if first := logAfter("2026-01-01T00:00:01Z"); first == logAfter("2026-01-01T00:00:02Z") {
		t.Errorf("the page keeps the log %s", first)
	}
}

func TestAFailedDeployShowsWhatItsServicesWroteToBothStreams(t *testing.T) {
	failed := failedMigration(1, "f1")
	failed.Failure = &cluster.Failure{Code: cluster.FailedCheck, Service: "shop_web"}
	d := swarmWithHistory(t, failed)
	d.answers["/services/s1/logs"] = logFrame(2, "2026-01-02T00:00:00Z no template") +
		strings.Repeat(logFrame(1, "2026-01-02T00:00:01Z GET / 500"), 2*maxLastLines)

	page := open(t, d).await("/ui/stacks/shop/releases", "web | GET / 500")
	contains(t, page, "web | no template")
}
