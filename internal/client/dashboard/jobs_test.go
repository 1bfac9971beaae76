package dashboard

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
)

func TestAFailedScheduledJobNeedsAttention(t *testing.T) {
	const job = `[{"ID":"j","Spec":{"Name":"backup","Labels":{"skep.schedule":"@daily"},"Mode":{"ReplicatedJob":{"TotalCompletions":1}}},` +
		`"JobStatus":{"LastExecution":"2026-12-24T03:00:00Z"},"ServiceStatus":{"DesiredTasks":1}`
	d := swarmOfTwo()
	d.answers["/services"] = job + `,"UpdateStatus":{"State":"paused","Message":"job failed: exit 7"}}]`
	d.answers[pathProblemList] = `[{"ServiceID":"j","Reason":"job failed: exit 7"}]`
	_, page := open(t, d).get("/ui/services")
	contains(t, page, "needs attention", "job failed: exit 7")

	d = swarmOfTwo()
	d.answers["/services"] = job + `}]`
	d.answers[pathProblemList] = `[{"ServiceID":"j","Reason":"its scheduled run waits: no node"}]`
	_, page = open(t, d).get("/ui/services")
	contains(t, page, "needs attention", "its scheduled run waits: no node")
}

func TestAScheduledJobHasItsRunsAndCanBeRunAndPaused(t *testing.T) {
	const service = `{"ID":"j","Spec":{"Name":"nightly","Labels":{"skep.schedule":"@daily"},"Mode":{"ReplicatedJob":{"TotalCompletions":1}}}}`
	const job = `{"ID":"j","Schedule":"@daily","Exclusive":true,"Next":"2030-01-03T00:00:00Z",
		"Skips":[{"At":"2030-01-02T00:00:00Z","Reason":"it was still running"}],
		"Runs":[{"Started":"2030-01-01T00:00:00Z","Ended":"2030-01-01T00:01:30Z","State":"complete","Task":"t1"}]}`
	d := swarmOfTwo()
	d.answers["/services"], d.answers["/services/j"], d.answers["/skep/jobs"], d.answers["/skep/jobs/j"] = "["+service+"]", service, "["+job+"]", job
	d.answers["/tasks"] = `[{"ID":"t1","ServiceID":"j","NodeID":"n2","DesiredState":"complete","Status":{"State":"complete"}}]`
	b := open(t, d)
	_, page := b.get("/ui/services")
	contains(t, page, "@daily", `next run <time datetime="2030-01-03T00:00:00Z"`)
	_, page = b.get("/ui/services/j")
	contains(t, page, "2030-01-03T00:00:00Z", "it was still running", "1m30s", "/ui/tasks/t1/logs", "Run now", "Pause")
	omits(t, page, "nightly.worker1", "Restart")
	b.confirm("/ui/services/j/run", url.Values{})
	b.confirm("/ui/services/j/pause", url.Values{})
	contains(t, strings.Join(d.changed(), "\n"), `"ForceUpdate":1`, `"skep.schedule.paused":"true"`)

	d.set("/skep/jobs/j", strings.Replace(job, "complete", "running", 1))
	if code, answer := b.send("/ui/services/j/run", url.Values{}); code != http.StatusConflict {
		t.Errorf("a second run beside an exclusive one: status %d: %s", code, answer)
	}
}

func TestCommonSchedulesAreExplained(t *testing.T) {
	for cron, want := range map[string]string{
		"5 3 * * *": "daily at 3:05", "0 22 * * 7": "Sundays at 22:00", "*/15 * * * *": "every 15 minutes", "7 * * * *": "hourly at :07",
		"*/45 * * * *": "*/45 * * * *", "0 3 1 * *": "0 3 1 * *", "@daily": "@daily",
	} {
		if got := strings.TrimSuffix(scheduleText(cron), " ("+cron+")"); got != want {
			t.Errorf("scheduleText(%q) = %q, want %q", cron, got, want)
		}
	}
}
