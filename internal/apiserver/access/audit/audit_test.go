package audit

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/skepapi"
)

func TestRecordsAreReplicatedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex // guards the variables below
		var batches []int
		var failure error
		published := 0
		l := New("m1", func(events.Type, events.Action, events.Actor) { published++ }, func(_ context.Context, all []skepapi.Audited) error {
			mu.Lock()
			defer mu.Unlock()
			if failure != nil {
				return failure
			}
			batches = append(batches, len(all))
			return nil
		}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		go l.Run(ctx)
		for range 3 {
			l.Record(skepapi.Audited{Method: "POST", Path: "/x", Status: 200})
		}
		time.Sleep(2 * time.Second)
		mu.Lock()
		if len(batches) != 1 || batches[0] != 3 {
			t.Errorf("batches %v", batches)
		}
		failure = errors.New("no leader")
		mu.Unlock()
		l.Record(skepapi.Audited{Method: "POST", Path: "/y", Status: 200})
		time.Sleep(2 * time.Second)
		mu.Lock()
		failure = nil
		mu.Unlock()
		time.Sleep(2 * retryTime)
		mu.Lock()
		if len(batches) != 2 || batches[1] != 1 {
			t.Errorf("batches after a period without a leader = %v, want two, the second of 1 record", batches)
		}
		mu.Unlock()
		published = 0
		for range 100 { // a program that tries again and again
			l.Record(skepapi.Audited{Client: "portainer", Method: "POST", Path: "/images/create", Status: 403})
		}
		if published != 1 {
			t.Errorf("%d records published for a request refused 100 times, want 1", published)
		}
		cancel()
		synctest.Wait()
		time.Sleep(time.Minute)
		mu.Lock()
		defer mu.Unlock()
		if len(batches) != 3 || batches[2] != 2 {
			t.Errorf("batches after the daemon stops = %v, want three, the last with a record and its repetitions", batches)
		}
	})
}

func TestBurstOfRequestsIsReplicatedWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const burst = 5000 // about twice what three managers write in a second
		var got []skepapi.Audited
		l := New("m1", func(events.Type, events.Action, events.Actor) {}, func(_ context.Context, batch []skepapi.Audited) error {
			got = append(got, batch...)
			return nil
		}, slog.New(slog.DiscardHandler))
		for i := range burst {
			l.Record(skepapi.Audited{Method: "POST", Path: "/configs/create", Object: strconv.Itoa(i), Status: 201})
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := l.Run(ctx); err != nil || len(got) != burst {
			t.Fatalf("Run = %v after %d records, want %d", err, len(got), burst)
		}
		for i, r := range got {
			if r.Object != strconv.Itoa(i) {
				t.Fatalf("record %d is of object %s", i, r.Object)
			}
		}
	})
}

func TestSignInsAreRecordedOnceEach(t *testing.T) {
	published := 0
	l := New("m1", func(events.Type, events.Action, events.Actor) { published++ }, nil, slog.New(slog.DiscardHandler))
	for range 100 {
		l.Record(skepapi.Audited{From: "192.0.2.1:1", Method: "GET", Path: "/_ping", Status: 401})
		l.Record(skepapi.Audited{From: "192.0.2.1:2", Method: "POST", Path: "/ui/sign-in", Object: "oncall", Status: 401})
		l.Record(skepapi.Audited{From: "192.0.2.1:3", Method: "POST", Path: "/ui/sign-in", Object: "admin", Status: 401})
		l.Record(skepapi.Audited{From: "192.0.2.1:4", Method: "POST", Path: "/ui/sign-in", Client: "watch", Status: 303})
	}
	if published != 4 {
		t.Errorf("%d records published for four different requests, want 4", published)
	}
}
