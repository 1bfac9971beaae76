package audit

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/skepapi"
)

// replicated returns what a log replicates of the requests that send records before it runs for some time.
func replicated(t *testing.T, runs time.Duration, send func(l *Log)) (got []skepapi.Audited) {
	l := New("m1", func(events.Type, events.Action, events.Actor) {}, func(_ context.Context, batch []skepapi.Audited) error {
		got = append(got, batch...)
		return nil
	}, slog.New(slog.DiscardHandler))
	send(l)
	ctx, cancel := context.WithTimeout(t.Context(), runs)
	defer cancel()
	if err := l.Run(ctx); err != nil {
		t.Fatal(err)
	}
	return got
}

// requests returns the number of requests that records stand for.
func requests(records []skepapi.Audited) (n int) {
	for _, r := range records {
		n += max(r.Omitted, 1)
	}
	return n
}

func TestAFloodLeavesOtherRecordsAndItsNumber(t *testing.T) {
	const flood = 21_000
	address := func(i int) string { return fmt.Sprintf("[2001:db8:%x::1]:%d", i, 1024+i) }
	post := func(client, from, path string, status int) skepapi.Audited {
		return skepapi.Audited{Client: client, From: from, Method: "POST", Path: path, Status: status}
	}
	for name, c := range map[string]struct {
		most   int
		record func(i int) skepapi.Audited
	}{
		"one failure from many ports": {2, func(i int) skepapi.Audited {
			return post("shop", fmt.Sprint("192.0.2.1:", i), "/containers/nope/start", 404)
		}},
		"failures of many objects":   {102, func(i int) skepapi.Audited { return post("shop", "", fmt.Sprint("/containers/", i, "/start"), 500) }},
		"refusals of many kinds":     {202, func(i int) skepapi.Audited { return post("shop", address(i), fmt.Sprint("/", i), 403) }},
		"anonymous requests":         {102, func(i int) skepapi.Audited { return post("", address(i), fmt.Sprint("/", i), 401) }},
		"sign-ins of many addresses": {102, func(i int) skepapi.Audited { return post("shop", address(i), "/ui/sign-in", 303) }},
		"a user with many names":     {maxPending, func(i int) skepapi.Audited { return post(fmt.Sprint(i, " (staff)"), "", "/x", 404) }},
		"changes": {maxPending, func(i int) skepapi.Audited {
			return post("shop", address(i), fmt.Sprint("/containers/", i, "/stop"), 204)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				others := []skepapi.Audited{
					post("", "192.0.2.2:1", "/others/create", 201), post("bank", "", "/others/create", 403),
					post("shop", "", "/others/create", 201), post("bank", "", "/others/later", 404),
				}
				got := replicated(t, time.Minute, func(l *Log) {
					for _, r := range others[:3] {
						l.Record(r)
					}
					for i := range flood {
						l.Record(c.record(i))
					}
					l.Record(others[3])
				})
				found := 0
				for _, r := range got {
					if strings.HasPrefix(r.Path, "/others/") {
						found++
					}
				}
				if found != len(others) || len(got)-found > c.most || requests(got) != flood+len(others) {
					t.Errorf("%d of %d other records; %d records of the flood, want at most %d; they report %d of %d requests",
						found, len(others), len(got)-found, c.most, requests(got)-found, flood)
				}
			})
		})
	}
}

func TestAProgramThatKeepsFailingIsRecordedNowAndThen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := replicated(t, time.Hour, func(l *Log) {
			go func() {
				for range 700 {
					l.Record(skepapi.Audited{Client: "monitor", Method: "GET", Path: "/secrets", Status: 403, Error: "refused"})
					time.Sleep(5 * time.Second)
				}
			}()
		})
		if len(got) < 6 || len(got) > 18 || requests(got) != 700 {
			t.Fatalf("%d records report %d of 700 requests", len(got), requests(got))
		}
		if want := "[1 more like this since 2000-01-01T00:00:05Z] refused"; got[1].Error != want {
			t.Errorf("%q, want %q", got[1].Error, want)
		}
	})
}
