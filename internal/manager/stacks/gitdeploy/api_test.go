package gitdeploy

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

func TestOutputThatMayHaveValuesNeedsTheRoleOperate(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=bad")
		w.expect("bad")
		api, id := &API{&calls.Table{Store: w.Store}, w.Loop}, w.history().Newest().Build.ID
		sees := func(rights *cluster.ClientRights, want bool) {
			t.Helper()
			log, err := api.log(w.t.Context(), cluster.StackCall[string]{Stack: "shop", Rights: rights, Body: id})
			if (len(log.Text) > 0) != want || (err == nil) != want {
				t.Errorf("%+v gets %d bytes, %v", rights, len(log.Text), err)
			}
		}
		sees(&cluster.ClientRights{Role: cluster.RoleLogs}, true)

		old := *store.RunLogs.Get(w.Store.View(), id)
		old.Redacted = false
		w.write(store.RunLogs.Update(&old))
		sees(&cluster.ClientRights{Role: cluster.RoleLogs}, false)
		sees(&cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}, true)
		sees(nil, true)
	})
}

func TestWhatATaskOfACommitHasPrintedNeedsTheRoleLogs(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=b")
		w.submit("shop", &cluster.Failure{Code: cluster.FailedStart, Detail: "it is unhealthy", Output: "hunter2"})
		w.expect("b")

		api := &API{&calls.Table{Store: w.Store}, w.Loop}
		for role, want := range map[cluster.Role]string{cluster.RoleRead: "", cluster.RoleLogs: "hunter2"} {
			all, err := api.list(w.t.Context(), cluster.StackCall[none]{Rights: &cluster.ClientRights{Role: role}})
			if got := all[0].Runs.Newest().Failure.Output; got != want || err != nil {
				t.Errorf("the role %s gets %q, %v", role, got, err)
			}
		}

		if got := w.Health.Details(health.Commit)["shop"]; !strings.Contains(got, "unhealthy") || strings.Contains(got, "hunter2") {
			t.Errorf("the problem, which all roles see: %q", got)
		}
	})
}
