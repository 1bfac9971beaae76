package entry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func newCalls() *calls {
	return &calls{log: slog.New(slog.DiscardHandler), wake: make(chan struct{}, 1), bySubject: map[string]*call{}}
}

func TestCallsBackOffAndResync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seconds []int
		cs, start := newCalls(), time.Now()
		for second := range 730 {
			for range 2 { // the second pass gets the result
				cs.ensure(t.Context(), start.Add(time.Duration(second)*time.Second), "name", fmt.Sprint(second < 720), func(context.Context) error {
					if seconds = append(seconds, second); len(seconds) <= 3 {
						return errors.New("rate limit")
					}
					return nil
				})
				synctest.Wait()
			}
		}
		if got := fmt.Sprint(seconds); got != "[0 5 15 35 95 695 720]" {
			t.Errorf("calls at the seconds %s", got)
		}
	})
}

// swarmState has the nodes a and b with working gateways, and runs passes at a time that the test sets.
type swarmState struct {
	Loop
	t           *testing.T
	index       uint64
	now         time.Time
	unreachable bool
	status      skepapi.EntryStatus
}

func (*swarmState) Working(store.View) map[string]bool                 { return map[string]bool{"a": true, "b": true} }
func (s *swarmState) Reached(store.View, string, netip.Addr) bool      { return !s.unreachable }
func (s *swarmState) ReportEntry(_ uint64, status skepapi.EntryStatus) { s.status = status }

func newSwarm(t *testing.T, c cluster.Cluster, server string, entry cluster.EntrySettings) *swarmState {
	s := &swarmState{t: t, now: time.Now()}
	s.Loop = Loop{Store: store.New(), Gateways: s, calls: newCalls(), VerifyLeader: func(context.Context) error { return nil }}
	settings := cluster.GatewaySettings{HTTPPort: 80, HTTPSPort: 443, EntrySettings: entry}
	settings.DNS = cluster.DNSSettings{Provider: cluster.DNSRFC2136, Server: server, Secret: "key", RecordsOnly: true}
	env, _ := json.Marshal(settings)
	a, _ := parseNode("a", "10.0.0.1", s.now)
	b, _ := parseNode("b", "10.0.0.2", s.now)
	c.ID, c.Format, a.Floats = "swarm", store.Format, entry.Floats
	s.write(store.PutCluster(&c), store.Nodes.Create(a), store.Nodes.Create(b),
		store.Secrets.Create(&cluster.Secret{ID: "key", Spec: &swarm.SecretSpec{
			Annotations: swarm.Annotations{Name: "key", Labels: map[string]string{labels.GatewayCredentials: "true"}}, Data: []byte(acmetest.TSIGKey),
		}}),
		store.Services.Create(&cluster.Service{ID: "g", Spec: &swarm.ServiceSpec{
			Annotations:  swarm.Annotations{Name: cluster.GatewayService, Labels: map[string]string{labels.Gateway: "true"}},
			TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Env: []string{cluster.GatewayEnv + "=" + string(env)}}},
		}}))
	return s
}

func (s *swarmState) write(changes ...store.Change) {
	s.index++
	if err := s.Store.Apply(s.index, store.Entry{At: s.now, Changes: changes}); err != nil {
		s.t.Fatal(err)
	}
}

func (s *swarmState) editB(edit func(*cluster.Node)) {
	n := *s.Store.View().Node("b")
	edit(&n)
	s.write(store.Nodes.Update(&n))
}

// settle advances the time, runs passes with their calls, and returns the state of node b.
func (s *swarmState) settle(after time.Duration) cluster.NodeDNS {
	s.now = s.now.Add(after)
	for range 3 {
		p := &pass{Loop: &s.Loop, now: s.now, v: s.Store.View()}
		p.run(s.t.Context())
		for _, group := range p.todo {
			s.write(group...)
		}
		s.calls.running.Wait()
	}
	return s.Store.View().Node("b").DNS
}

func TestANodeIsListedUntilItsRecordIsGone(t *testing.T) {
	knot := acmetest.StartKnot(t, "127.0.0.1", map[string]string{"a.test": ""})
	s := newSwarm(t, cluster.Cluster{}, knot, cluster.EntrySettings{Records: []string{"a.test"}})
	check := func(what string, want cluster.NodeDNS, records, problems int) {
		t.Helper()
		if got, addrs := s.settle(minBackoff), acmetest.Addresses(knot, "a.test"); got != want || len(addrs) != records || len(s.status.Problems) != problems {
			t.Fatalf("%s: %+v, records %s, problems %v", what, got, addrs, s.status.Problems)
		}
	}
	listed, leads := cluster.NodeDNS{Listed: true}, s.VerifyLeader
	check("at first", listed, 2, 0)
	s.VerifyLeader = func(context.Context) error { return errs.ErrNotLeader }
	s.editB(func(n *cluster.Node) { n.Reboot.Phase = cluster.RebootWithdrawing })
	check("without a quorum", listed, 2, 1)
	s.VerifyLeader = leads
	check("before the reboot", cluster.NodeDNS{CachedUntil: s.now.Add(minBackoff + time.Minute).UTC()}, 1, 0)
	s.editB(func(n *cluster.Node) { n.Reboot = cluster.Reboot{} })
	check("after the reboot", listed, 2, 0)
	s.write(store.Services.Delete(s.Store.View().Gateway()))
	check("without a gateway", cluster.NodeDNS{}, 2, 0)
}

func TestRecordsAreNotTakenOverBySurprise(t *testing.T) {
	knot := acmetest.StartKnot(t, "127.0.0.1", map[string]string{"a.test": "* A 10.9.9.9\npublic A 192.0.2.1"})
	var restored cluster.Cluster
	restored.BecomeCopy(time.Now())
	for _, c := range []struct {
		name          string
		swarm         cluster.Cluster
		confirmed     time.Time
		want, problem string
	}{
		{"drill.a.test", cluster.Cluster{Drill: true}, time.Time{}, "[10.9.9.9]", "map[]"},
		{"copy.a.test", restored, time.Time{}, "[10.9.9.9]", "restored from a backup"},
		{"confirmed.a.test", restored, restored.RestoredAt, "[10.0.0.1 10.0.0.2]", "map[]"},
		{"public.a.test", cluster.Cluster{}, time.Time{}, "[192.0.2.1]", labels.PublicAddress},
	} {
		s := newSwarm(t, c.swarm, knot, cluster.EntrySettings{Records: []string{c.name}, ConfirmedRestore: c.confirmed})
		s.settle(0)
		if got := fmt.Sprint(acmetest.Addresses(knot, c.name)); got != c.want || !strings.Contains(fmt.Sprint(s.status.Problems), c.problem) {
			t.Errorf("%s: %s, problems %v", c.name, got, s.status.Problems)
		}
	}
}

func TestAFloatingAddressWithoutTrafficIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwarm(t, cluster.Cluster{}, "127.0.0.1", cluster.EntrySettings{Floats: []netip.Prefix{netip.MustParsePrefix("10.0.0.50/32")}})
		for _, s.unreachable = range []bool{false, true, false} {
			if s.settle(minBackoff); s.status.Floats[0].Verified == s.unreachable || (len(s.status.Problems) > 0) != s.unreachable {
				t.Errorf("unreachable is %v: %+v", s.unreachable, s.status)
			}
		}
	})
}

func TestOnlyOrdersThatMayHaveMetTheDeadNodeAreRetried(t *testing.T) {
	s := newSwarm(t, cluster.Cluster{}, "127.0.0.1", cluster.EntrySettings{})
	fail := func(name, kind string) {
		s.write(store.GatewayFiles.Create(&cluster.GatewayFile{ID: certstatus.Key(name), Data: []byte("urn:ietf:params:acme:error:" + kind)}))
	}
	s.editB(func(n *cluster.Node) { n.DNS = cluster.NodeDNS{Failed: true, CachedUntil: s.now.Add(time.Minute)} })
	fail("before", "connection")
	fail("limited", "rateLimited")
	var todo reconcile.Todo
	retryOrders(&todo, s.now, s.Store.View())
	s.now = s.now.Add(90 * time.Second)
	fail("after", "connection")
	if retryOrders(&todo, s.now, s.Store.View()); len(todo) != 1 || todo[0][0].ID != certstatus.Key("before") {
		t.Errorf("the writes are %v", todo)
	}
}

func TestRecordsOfAFamilyWithoutNodesAreNamed(t *testing.T) {
	server := acmetest.StartKnot(t, "127.0.0.1", map[string]string{"a.test": "shop AAAA fd00::99"})
	s := newSwarm(t, cluster.Cluster{}, server, cluster.EntrySettings{Records: []string{"shop.a.test"}})
	if s.settle(0); fmt.Sprint(s.status.Records[0].Stale) != "[fd00::99]" {
		t.Errorf("the status is %+v", s.status)
	}
}
