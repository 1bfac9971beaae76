package proxy

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"testing"

	"github.com/skep-dev/skep/internal/gateway/answers"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

func TestEachRequestIsReportedOnce(t *testing.T) {
	f := newFixture(t)
	f.set(f.service("web", plainSite, f.task(http.NotFound)), f.service("idle", "skep.http.host=b.test", f.task(echo)))
	for _, n := range []uint32{3, 1} {
		for range n {
			f.get("http://a.test/")
		}
		var refused, timed uint32
		f.await("the requests", func() bool {
			for _, report := range f.g.requestReports() {
				if len(report.Services) != 1 {
					t.Errorf("services = %v, want only web", report.Services)
				}
				refused += report.Services["web"].Classes[3]
				for _, count := range report.Services["web"].Durations {
					timed += count
				}
			}
			return refused >= n && timed >= n
		})
		if again := f.g.requestReports(); refused != n || timed != n || again != nil {
			t.Errorf("%d requests are reported as %d with %d durations, and then as %v", n, refused, timed, again)
		}
	}
}

func TestReportsOfManyBusyServicesFitIntoCalls(t *testing.T) {
	g, all := New(Config{}), &table{}
	for i := range 2*feed.MaxReported + 1 {
		s := &service{id: fmt.Sprintf("%025d", i), tally: answers.NewTally()}
		for i := range s.stats.buckets {
			s.stats.buckets[i].Store(math.MaxUint32)
			s.stats.classes[i%5].Store(math.MaxUint32)
		}
		all.services = append(all.services, s)
	}
	g.table.Store(all)
	reported := 0
	for _, report := range g.requestReports() {
		reported += len(report.Services)
		if size := len(must(json.Marshal(report))); size > feed.MaxFile {
			t.Errorf("a report has %d bytes", size)
		}
	}
	if reported != len(all.services) {
		t.Errorf("%d of %d services are reported", reported, len(all.services))
	}
}
