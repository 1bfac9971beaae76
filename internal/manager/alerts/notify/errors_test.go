package notify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/send"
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
		got, _ := s.loggedErrors(t.Context(), w.View(), &cluster.Alert{Problem: p})
		if want := []string{"shop_web: 03:00 KeyError: price", "shop_web: 03:02 FATAL: too many clients"}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", p.Kind, got, want)
		}
	}
}

func TestAMessageAboutACommitQuotesNoTask(t *testing.T) {
	w := volumetest.New(t, "a")
	for _, name := range []string{"shop_a", "shop_b", "shop_c", "shop_d", "shop_e", "shop_web"} {
		w.AddService(name, 1, nil, cluster.LabelStack+"=shop")
	}
	w.Start("shop_web", 1, "a", cluster.StateRunning)
	w.AddRevision(cluster.Revision{
		Stack: "shop", Applied: true, Build: &cluster.Build{}, Failure: &cluster.Failure{Service: "shop_web", Output: "bad key sk_live"},
	}, cluster.Failed)
	var got send.Message
	s := &Sender{
		Lines: func(context.Context, string, int, time.Time) []string { return []string{"error: bad key sk_live"} },
		Send: func(_ context.Context, _ *cluster.ReceiverSpec, m send.Message) error {
			got = m
			return nil
		},
	}
	a := &cluster.Alert{Problem: cluster.Problem{Kind: health.Commit.Alert(), Stack: "shop"}}
	err := s.sendNext(t.Context(), w.View(), &cluster.Receiver{ReceiverSpec: cluster.ReceiverSpec{Logs: true}}, a)
	if err != nil || len(got.Log) > 0 || !strings.Contains(got.Advice, "logs of shop_web") {
		t.Errorf("got %q and %q, %v", got.Advice, got.Log, err)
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
