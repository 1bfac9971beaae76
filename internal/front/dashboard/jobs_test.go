package dashboard

import "testing"

func TestAFailedScheduledJobNeedsAttention(t *testing.T) {
	const job = `[{"ID":"j","Spec":{"Name":"backup","Labels":{"skep.schedule":"@daily"},"Mode":{"ReplicatedJob":{"TotalCompletions":1}}},` +
		`"JobStatus":{"LastExecution":"2026-12-24T03:00:00Z"},"ServiceStatus":{"DesiredTasks":1}`
	d := swarmOfTwo()
	d.answers["/services"] = job + `,"UpdateStatus":{"State":"paused","Message":"job failed: exit 7"}}]`
	_, page := open(t, d).get("/ui/services")
	contains(t, page, "needs attention", "job failed: exit 7")

	d = swarmOfTwo()
	d.answers["/services"] = job + `}]`
	d.answers["/info"] = `{"Swarm":{"ControlAvailable":true,"LocalNodeState":"active"},"Warnings":["WARNING: service backup: its scheduled run waits: no node"]}`
	_, page = open(t, d).get("/ui/services")
	contains(t, page, "needs attention", "its scheduled run waits: no node")
}
