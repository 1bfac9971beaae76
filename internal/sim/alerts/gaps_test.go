package alerts

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

func TestTheProblemOfANodeDoesNotEndWhileItIsDown(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.nodeReports("b", health.DiskReadOnly)
		time.Sleep(10 * time.Minute)
		w.expect("all", "firing disk-read-only b")

		w.setNode("b", swarm.NodeStateDown, "heartbeat failure")
		time.Sleep(time.Hour)
		w.expect("all", "firing node b")

		w.setNode("b", swarm.NodeStateReady, "")
		time.Sleep(10 * time.Minute)
		w.expect("all", "resolved node b")

		w.nodeReports("b")
		time.Sleep(10 * time.Minute)
		w.expect("all", "resolved disk-read-only b")
	})
}

func TestAShortageDoesNotEndBeforeARestartedDaemonCanFindIt(t *testing.T) {
	simulate(t, 1, func(w *world) {
		for range 2 {
			w.nodeReports("b", health.CPUShort)
			time.Sleep(time.Hour)
			w.nodeReports("b")
			time.Sleep(10 * time.Minute)
		}
		w.expect("all", "firing cpu-short b")
	})
}

func TestASiteWhoseChecksHaveNoResultIsAProblem(t *testing.T) {
	simulate(t, 1, func(w *world) {
		var page atomic.Value
		page.Store(status(200))
		w.addSite("blog", 1)
		w.visitSites(func(string) feed.Visit { return page.Load().(feed.Visit) })
		time.Sleep(time.Minute)

		page.Store(feed.Visit{End: feed.VisitUnreachable})
		time.Sleep(10 * time.Minute)
		w.expect("all", "firing unchecked site blog.test")

		page.Store(status(200))
		time.Sleep(10 * time.Minute)
		w.expect("all", "resolved unchecked site blog.test")
	})
}

func TestTheRequestsOfASilentGatewayAreUnknown(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.addSite("blog", 1)
		w.Start(cluster.GatewayService, 1, "a", cluster.StateRunning)

		report := func(d time.Duration, dropped uint32) {
			for range d / feed.ReportInterval {
				time.Sleep(feed.ReportInterval)
				id := uint64(time.Now().Unix())
				w.call(feed.CallRequests, feed.RequestReport{ID: id, Regular: true, Dropped: dropped})
				dropped = 0
			}
		}
		wantIncomplete := func(period time.Duration, want bool) {
			t.Helper()
			if got := w.sites.Counts("blog", time.Now().Add(-period), time.Now()); got.Incomplete != want {
				t.Errorf("the last %v: %+v, want Incomplete = %t", period, got, want)
			}
		}

		report(time.Hour, 0)
		wantIncomplete(time.Hour, false)

		time.Sleep(time.Minute)
		wantIncomplete(30*time.Second, true)
		named := false
		for _, p := range w.source.Unknown(time.Now(), w.View()) {
			named = named || strings.Contains(p.Warning, "the gateway of node a")
		}
		if !named {
			t.Error("the gateway is not among what is unknown")
		}

		time.Sleep(4 * time.Minute)
		w.expect("all", "firing unchecked the gateway of node a")

		report(10*time.Minute, 30)
		w.expect("all", "resolved unchecked the gateway of node a")
		wantIncomplete(9*time.Minute, false)
		wantIncomplete(11*time.Minute, true)
		if !w.sites.Baseline("blog", time.Now()).Incomplete {
			t.Error("the baseline is complete")
		}
	})
}
