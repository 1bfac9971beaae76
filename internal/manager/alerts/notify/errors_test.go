package notify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/send"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

func TestAMessageQuotesEachErrorOnceAndOnlyOfItsStack(t *testing.T) {
	w := volumetest.New(t, "a")
	for name, stack := range map[string]string{"shop_web": "shop", "cafe_web": "cafe"} {
		w.AddService(name, 1, nil, cluster.LabelStack+"="+stack)
		w.Start(name, 1, "a", cluster.StateRunning)
	}
	w.AddRevision(cluster.Revision{Stack: "shop", Applied: true, Failure: &cluster.Failure{}}, cluster.Failed)
	s := &Sender{Lines: func(context.Context, string, int, time.Time) []string {
		return []string{"03:00 KeyError: price", "03:01 FATAL: too many clients", "03:02 FATAL: too many clients", "03:03 GET /terror-films 200"}
	}}
	for _, p := range []cluster.Problem{{Kind: health.Site.Alert(), ServiceID: "shop_web", Stack: "shop"}, {Kind: health.Deploy.Alert(), Stack: "shop"}} {
		got, _ := s.loggedErrors(t.Context(), w.View(), &cluster.Receiver{}, &cluster.Alert{Problem: p})
		if want := []string{"shop_web: 03:00 KeyError: price", "shop_web: 03:02 FATAL: too many clients"}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", p.Kind, got, want)
		}
	}
}

func TestAMessageNamesADependencyInAnotherStackOfItsReceiver(t *testing.T) {
	w := volumetest.New(t, "a")
	for name, stack := range map[string]string{"shop_web": "shop", "bank_db": "bank", "bank_web": "bank"} {
		w.AddService(name, 1, nil, cluster.LabelStack+"="+stack)
		s := *w.View().Service(name)
		s.Spec = new(*s.Spec)
		s.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "shared"}}
		s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Env: []string{"DB=bank_db"}}
		w.Write(store.Services.Update(&s))
		w.Start(name, 1, "a", cluster.StateRunning)
	}

	s := &Sender{Lines: func(context.Context, string, int, time.Time) []string { return []string{"FATAL: too many clients"} }}
	a := &cluster.Alert{Problem: cluster.Problem{Kind: health.Site.Alert(), ServiceID: "shop_web", Stack: "shop"}}
	for want, stacks := range map[string][]string{"shop_web bank_db": nil, "shop_web": {"shop"}} {
		_, got := s.loggedErrors(t.Context(), w.View(), &cluster.Receiver{ReceiverSpec: cluster.ReceiverSpec{Stacks: stacks}}, a)
		if strings.Join(got, " ") != want {
			t.Errorf("a receiver of %q is told of %q, want %q", stacks, got, want)
		}
	}
}

// messageOf returns the message about the failure of the stack shop to a receiver of logs.
func messageOf(t *testing.T, v store.View, kind health.Kind, lines Lines) (got send.Message) {
	s := &Sender{Lines: lines, Send: func(_ context.Context, _ *cluster.ReceiverSpec, m send.Message) error {
		got = m
		return nil
	}}

	a := &cluster.Alert{Problem: cluster.Problem{Kind: kind.Alert(), Stack: "shop"}}
	if err := s.sendNext(t.Context(), v, &cluster.Receiver{ReceiverSpec: cluster.ReceiverSpec{Logs: true}}, a); err != nil {
		t.Fatal(err)
	}

	return got
}

func TestAMessageAboutABuiltCommitQuotesItsTasksWithoutStoredValues(t *testing.T) {
	w := volumetest.New(t, "a")
	for _, name := range []string{"shop_a", "shop_b", "shop_c", "shop_d", "shop_e", "shop_web"} {
		w.AddService(name, 1, nil, cluster.LabelStack+"=shop")
	}
	w.Start("shop_web", 1, "a", cluster.StateRunning)
	w.Write(
		store.Stacks.Create(&cluster.Stack{Name: "shop", Values: cluster.StackValues{Variables: map[string]string{"KEY": "sk_live"}}}),
		store.RunLogs.Create(&cluster.RunLog{ID: "build", Text: []byte("Stack shop serves\n"), Redacted: true}),
	)
	w.AddRevision(cluster.Revision{
		Stack: "shop", Applied: true, Build: &cluster.Build{ID: "build"}, Failure: &cluster.Failure{Service: "shop_web", Output: "bad key sk_live"},
	}, cluster.Failed)

	got := messageOf(t, w.View(), health.Commit, func(context.Context, string, int, time.Time) []string { return []string{"error: no sk_live"} })
	want := []string{"shop_web: bad key ${KEY}", "shop_web: error: no ${KEY}"}
	if !slices.Equal(got.Log, want) || !strings.Contains(got.Advice, "logs of shop_web") {
		t.Errorf("got %q and %q", got.Advice, got.Log)
	}
}

func TestTheFailedServiceIsQuotedAndNoWarningOfAnother(t *testing.T) {
	w := volumetest.New(t, "a")
	for _, name := range []string{"shop_db", "shop_web"} {
		w.AddService(name, 1, nil, cluster.LabelStack+"=shop")
		w.Start(name, 1, "a", cluster.StateRunning)
	}
	w.AddRevision(cluster.Revision{Stack: "shop", Applied: true, Failure: &cluster.Failure{Code: cluster.FailedRegression, Service: "shop_web"}}, cluster.Failed)

	got := messageOf(t, w.View(), health.Deploy, func(_ context.Context, task string, _ int, _ time.Time) []string {
		if w.View().Task(task).ServiceID == "shop_db" {
			return []string{"5 [Warning] Aborted connection 5 (Got an error reading communication packets)"}
		}
		return []string{"nope is not defined", "nope is not defined"}
	})
	if !slices.Equal(got.Log, []string{"shop_web: nope is not defined"}) || !strings.HasSuffix(got.Advice, "logs of shop_web.") {
		t.Errorf("got %q and %q", got.Advice, got.Log)
	}
}

func TestOnlyAReceiverOfLogsGetsTheOutputOfAFailedDeploy(t *testing.T) {
	w := volumetest.New(t, "a")
	w.AddRevision(cluster.Revision{Stack: "shop", Applied: true, Failure: &cluster.Failure{Service: "shop_web", Output: "no postgres://hunter2"}}, cluster.Failed)

	for _, logs := range []bool{true, false} {
		var got send.Message
		s := &Sender{Send: func(_ context.Context, _ *cluster.ReceiverSpec, m send.Message) error {
			got = m
			return nil
		}}

		a := &cluster.Alert{Problem: cluster.Problem{Kind: health.Deploy.Alert(), Stack: "shop"}}
		err := s.sendNext(t.Context(), w.View(), &cluster.Receiver{ReceiverSpec: cluster.ReceiverSpec{Logs: logs}}, a)
		if err != nil || strings.Contains(fmt.Sprint(got), "hunter2") != logs {
			t.Errorf("with logs %t: %+v, %v", logs, got, err)
		}
	}
}

func TestAMessageAboutABackupQuotesItsDumpCommand(t *testing.T) {
	w := volumetest.New(t, "a")
	w.AddService("shop_db", 1, nil)
	w.Write(store.Backups.Create(&cluster.Backup{
		ID: "dump", Kind: cluster.BackupDump, Service: "shop_db", State: cluster.BackupFailed, Err: "exit 2", Output: "Access denied\n",
		Requested: time.Now(),
	}))

	a := &cluster.Alert{Problem: cluster.Problem{Kind: health.Backup.Alert(), ServiceID: "shop_db"}}
	if got := new(Sender).lastLines(t.Context(), w.View(), a); !slices.Equal(got, []string{"Access denied"}) {
		t.Errorf("got %q", got)
	}
}
