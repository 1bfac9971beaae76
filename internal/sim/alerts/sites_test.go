package alerts

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gateway/answers"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// leader is the Raft of a manager that always leads.
type leader struct {
	calls.Raft
	swarm *volumetest.Swarm
}

func (l leader) Propose(ctx context.Context, changes ...store.Change) error {
	return l.swarm.Propose(ctx, changes...)
}

func (leader) IsLeader() bool                     { return true }
func (leader) VerifyLeader(context.Context) error { return nil }

// site is a service with a host name, as the gateway of node a sees it.
type site struct {
	*answers.Tally
	task string // its id
}

func (w *world) addSite(name string, replicas uint64) site {
	if w.View().Gateway() == nil {
		w.AddService(cluster.GatewayService, 0, nil, labels.Gateway+"=true")
		w.Write(store.Networks.Create(&cluster.Network{ID: "ingress", Spec: &swarm.NetworkSpec{Ingress: true}, Subnet: netip.MustParsePrefix("10.0.0.0/24")}))
	}
	w.AddService(name, replicas, nil, labels.HTTPHost+"="+strings.ReplaceAll(name, "_", ".")+".test")
	if replicas > 0 {
		w.Write(store.CreateTask(&cluster.Task{
			ID: name, ServiceID: name, SpecVersion: w.View().Service(name).SpecVersion, Slot: 1, NodeID: "a", Desired: cluster.StateRunning,
			Networks: []cluster.Attachment{{NetworkID: "ingress", Addr: netip.MustParseAddr("10.0.0.2")}},
		}), store.SetStatus(name, cluster.Status{State: cluster.StateStarting}))
		time.Sleep(5 * time.Minute) // a slow first start
		w.Write(store.SetStatus(name, cluster.Status{State: cluster.StateRunning, Serving: true}))
	}
	s := site{answers.NewTally(), name}
	w.every(10*time.Second, func(i int) {
		now := time.Now()
		report := feed.RequestReport{ID: uint64(now.Unix())<<8 + uint64(name[0]), Pages: s.Pages(now)}
		for i := range report.Pages {
			report.Pages[i].Service = name
		}
		if judged := s.Report(now); judged != (feed.Judged{}) {
			report.Services = map[string]feed.Requests{name: {Judged: judged}}
		}
		if report.Services == nil && report.Pages == nil && len(store.BrokenPages.List(w.View())) == 0 {
			return // saves time in long tests
		}

		var answer feed.RequestAnswer
		if err := json.Unmarshal(w.call(feed.CallRequests, report), &answer); err != nil {
			w.t.Error(err)
		}
		s.Watch(answer.Broken[name], now)
	})
	return s
}

// call calls the leader as node a, and returns the answer.
func (w *world) call(name string, request any) []byte {
	body, _ := json.Marshal(nodeapi.GatewayCall[any]{Node: "a", Body: request})
	answer, err := w.calls.Handle(context.Background(), nodeapi.GatewayCalls+name, body)
	if err != nil {
		w.t.Error(err)
	}
	return answer
}

// visitSites has node a make the visits that the leader asks for. page returns the result for a service.
func (w *world) visitSites(page func(service string) feed.Visit) {
	var checks []feed.Check
	w.every(feed.CheckInterval, func(int) {
		for i, c := range checks {
			checks[i].Visit = page(c.Task)
		}
		answer := w.call(feed.CallChecks, checks)
		if checks = nil; json.Unmarshal(answer, &checks) != nil {
			w.t.Errorf("the next checks are %s", answer)
		}
	})
}

func status(code int) feed.Visit {
	return feed.Visit{End: feed.VisitComplete, Status: code, Certified: true}
}

// every calls do with the number of the round, after each pause.
func (w *world) every(pause time.Duration, do func(i int)) {
	done := make(chan struct{})
	w.t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for i := 0; w.t.Context().Err() == nil; i++ {
			time.Sleep(pause)
			do(i)
		}
	}()
}

const givesUp = 0 // in place of a status

func (s site) get(client int, path string, wait time.Duration, status int) {
	r := &answers.Request{Client: netip.AddrFrom4([4]byte{192, 0, 2, byte(client)}), Method: "GET", Path: path, Sent: time.Now()}
	r.Task = s.task
	s.Expect(r)
	if time.Sleep(wait); status == givesUp {
		s.Abandon(r, time.Now())
	} else {
		s.Answer(r, status, time.Now())
	}
}

func TestAQuietWeekOfSitesSendsNothing(t *testing.T) {
	simulate(t, 1, func(w *world) {
		blog, chat, lonely := w.addSite("blog", 1), w.addSite("chat", 1), w.addSite("lonely", 1)
		w.addSite("zero", 0)
		scanned, private, moved := w.addSite("scanned", 1), w.addSite("private", 1), w.addSite("moved", 1)
		change := time.Now().Add(day)
		later := func(before, after int) int {
			return map[bool]int{true: before, false: after}[time.Now().Before(change)]
		}
		w.visitSites(func(service string) feed.Visit {
			return status(cmp.Or(map[string]int{"private": later(200, 401), "moved": later(200, 404), "chat": 404}[service], 200))
		})
		w.every(20*time.Second, func(i int) {
			scanned.get(i%200, fmt.Sprint("/wp-admin/", i), 0, 404)
			scanned.get(i%200, "/removed", 0, later(200, 404))
			private.get(i%200, "/", 0, later(200, 401))
			moved.get(i%200, "/api", 0, 200)
		})
		w.every(time.Minute, func(i int) { blog.get(10+i%50, "/", 0, 200) })
		w.every(7*time.Minute, func(i int) { blog.get(10+i%50, "/", 200*time.Millisecond, givesUp) })
		w.every(30*time.Second, func(i int) {
			for range 5 {
				blog.get(1, "/", 0, 500) // with a header that the program cannot read
				lonely.get(1, fmt.Sprint("/crash/", i%7), 0, 500)
			}
		})
		for client := range 4 {
			w.every(0, func(i int) {
				chat.get(client, "/poll", []time.Duration{time.Minute, 0, 0, 0, 5 * time.Minute}[i%5], 200)
			})
			w.every(0, func(int) { chat.get(client, "/wait", 2*time.Minute, givesUp) })
			w.every(time.Hour, func(int) { chat.get(client, "/stream", 0, 200) }) // only its header is judged
		}
		for start := time.Now(); time.Since(start) < 7*day; time.Sleep(6 * time.Hour) {
			w.routine()
		}
		w.expect("all")
	})
}

func TestAFailingSiteIsReportedUntilItAnswers(t *testing.T) {
	for name, visit := range map[string]func(s site, i int){
		"root":                func(s site, _ int) { s.get(1, "/", 2*time.Second, 500) },
		"a page that worked":  func(s site, _ int) { s.get(1, "/cart", 2*time.Second, 502) },
		"a monitor gives up":  func(s site, _ int) { s.get(1, "/cart", 2*time.Second, givesUp) },
		"pages with ids hang": func(s site, i int) { s.get(1, fmt.Sprint("/article/", 100+i), 8*time.Second, givesUp) },
		"every other":         func(s site, i int) { s.get(1, "/", 2*time.Second, 200+i%2*300) },
		"few visitors":        func(s site, i int) { s.get(i, "/", 2*time.Hour, 500) },
		"new pages":           func(s site, i int) { s.get(i, fmt.Sprint("/", i), time.Minute, 500) },
		"still open": func(s site, _ int) {
			s.Expect(&answers.Request{Method: "GET", Path: "/", Sent: time.Now()})
			time.Sleep(2 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 1, func(w *world) {
				s := w.addSite("blog", 1)
				works := func() {
					for i := range 10 {
						s.get(1, fmt.Sprint("/article/", i), 0, 200)
						s.get(1, "/cart", 0, 200)
						time.Sleep(2 * time.Second)
					}
				}
				works()
				for i := range 12 {
					visit(s, i)
				}
				if name != "every other" && len(w.source.Health.Details("site")) == 0 {
					t.Error("no condition after 12 requests")
				}
				time.Sleep(2 * time.Hour)
				w.expect("all", "firing site blog")
				works()
				time.Sleep(5 * time.Minute)
				w.expect("all", "resolved site blog")
			})
		})
	}
}

func TestASiteWhoseTaskHasExitedIsReported(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.addSite("blog", 1)
		w.Write(store.SetStatus("blog", cluster.Status{State: cluster.StateComplete, At: time.Now()}))
		time.Sleep(3 * time.Minute)
		w.expect("all", "firing routes blog")
	})
}

func TestFailuresOfOneClientCountIfTheGoodAnswersHaveEnded(t *testing.T) {
	simulate(t, 1, func(w *world) {
		proxied, visited := w.addSite("proxied", 1), w.addSite("visited", 1)
		for i := range 180 {
			proxied.get(1, fmt.Sprint("/order/", i), 2*time.Second, 200+i/90*300)
			visited.get(1, fmt.Sprint("/order/", i), 0, 200+i/90*300)
			visited.get(2, "/", 0, 200)
		}
		w.expect("all", "firing site proxied")
	})
}

func TestAWatchedSiteIsJudgedAfterARestart(t *testing.T) {
	simulate(t, 1, func(w *world) {
		s := w.addSite("shop_web", 1)
		before := map[string]cluster.FormerService{"shop_web": {Baseline: cluster.RequestCounts{Requests: 100}}}
		w.AddRevision(cluster.Revision{Stack: "shop", Order: &cluster.Order{Before: before}}, cluster.Monitoring)
		for range 90 {
			s.get(1, "/buy", 2*time.Second, 500)
		}
		w.expect("all", "firing site shop_web")
	})
}

func TestASiteWithoutVisitorsIsReportedIfItsPageGetsWorse(t *testing.T) {
	for reason, worse := range map[string]feed.Visit{
		"status 403": status(403), "status 404": status(404), "status 500": status(500),
		"in a loop": {End: feed.VisitLoop}, "breaks off": {End: feed.VisitTruncated}, "no answer": {End: feed.VisitUnanswered},
		"takes more than 5s": {End: feed.VisitComplete, Status: 200, Certified: true, Took: 8 * time.Second},
		"certificate":        {End: feed.VisitComplete, Status: 200},
	} {
		t.Run(reason, func(t *testing.T) {
			simulate(t, 1, func(w *world) {
				var page atomic.Value
				page.Store(worse)
				w.addSite("blog", 1)
				w.visitSites(func(string) feed.Visit { return page.Load().(feed.Visit) })
				time.Sleep(10 * time.Minute)
				w.expect("all") // it has never been better
				for _, end := range []func(){
					func() { page.Store(status(200)) },
					func() { _, _ = w.sites.RetryCertificates(t.Context(), []string{"blog.test"}, nil) },
				} {
					page.Store(status(200))
					time.Sleep(time.Minute)
					page.Store(worse)
					time.Sleep(4 * time.Minute)
					if m := w.expect("all", "firing site blog")[0]; !strings.Contains(m.Reason, reason) {
						t.Errorf("the reason is %q", m.Reason)
					}
					end()
					time.Sleep(10 * time.Minute)
					w.expect("all", "resolved site blog")
				}
			})
		})
	}
}

func TestAPageThatFailsForEveryoneIsReportedWhateverItsShare(t *testing.T) {
	simulate(t, 1, func(w *world) {
		s := w.addSite("shop", 1)
		for i := range 120 {
			for client := range 7 {
				s.get(client, "/", time.Second, 200)
			}
			s.Answer(&answers.Request{
				Client: netip.AddrFrom4([4]byte{192, 0, 2, byte(i % 7)}), Method: "POST", Path: fmt.Sprint("/order/", i), Sent: time.Now(),
				Task: s.task,
			}, 200+i/60*300, time.Now())
		}
		if m := w.expect("all", "firing site shop")[0]; len(m.Log) == 0 ||
			!strings.Contains(m.Reason, `"POST /order/*" has worked before, and now gives status 500`) {
			t.Errorf("the reason is %q, and the log %q", m.Reason, m.Log)
		}
	})
}

func TestNoSingleReplicaIsBlamedWhenSeveralFail(t *testing.T) {
	simulate(t, 1, func(w *world) {
		s := w.addSite("blog", 2)
		second := *w.View().Task("blog")
		second.ID, second.Slot = "second", 2
		w.Write(store.CreateTask(&second))
		w.every(time.Second, func(int) {
			w.call(feed.CallOutages, []feed.Outage{{Service: "blog", Task: "blog", Erring: true}, {Service: "blog", Task: "second", Erring: true}})
		})
		s.failFor(5 * time.Minute)
		if m := w.expect("all", "firing site blog")[0]; !strings.HasSuffix(m.Reason, "only errors come from 2 replicas") {
			t.Error(m.Reason)
		}
	})
}
