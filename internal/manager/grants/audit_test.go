package grants

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// write adds n records in batches, through both managers in turn.
func (g *group) write(t *testing.T, n int, record func(i int) skepapi.Audited) {
	t.Helper()
	for i := 0; i < n; {
		via := g.apis[[]string{"m1", "m2"}[i/500%2]]
		var batch []skepapi.Audited
		for ; i < n && len(batch) < 500; i++ {
			r := record(i)
			r.Time = time.Now()
			batch = append(batch, r)
		}
		must(t, via.AddAudit(t.Context(), batch))
		time.Sleep(time.Second)
	}
}

// tally returns the number of records by their object, and the number of requests that notes report by client.
func (g *group) tally(t *testing.T) (objects, dropped map[string]int) {
	t.Helper()
	all, err := g.apis["m2"].AuditLog(t.Context(), time.Time{})
	must(t, err)
	objects, dropped = map[string]int{}, map[string]int{}
	for _, r := range all {
		if strings.HasPrefix(r.Error, "the log is full") {
			if dropped[r.Client] > 0 {
				t.Errorf("%s has several notes", r.Client)
			}
			dropped[r.Client] += r.Omitted
		} else {
			objects[r.Object]++
		}
	}
	if len(all) > maxAudited {
		t.Errorf("the log has %d records", len(all))
	}
	return objects, dropped
}

func request(client, from, path string, status int) skepapi.Audited {
	return skepapi.Audited{Client: client, From: from, Method: "POST", Path: path, Status: status}
}

func TestAFloodErasesOnlyItsOwnRecords(t *testing.T) {
	address := func(i int) string { return fmt.Sprintf("[2001:db8:%x::1]:%d", i, 1024+i) }
	for name, c := range map[string]struct {
		client string
		record func(i int) skepapi.Audited
	}{
		"failures": {"shop", func(int) skepapi.Audited { return request("shop", "192.0.2.1:1", "/containers/nope/start", 404) }},
		"changes": {"shop", func(i int) skepapi.Audited {
			return request("shop", address(i), fmt.Sprint("/containers/", i, "/stop"), 204)
		}},
		"anonymous": {anonymous, func(i int) skepapi.Audited { return request("", address(i), fmt.Sprint("/", i), 401) }},
		"sign-ins":  {anonymous, func(i int) skepapi.Audited { return request("", address(i), "/ui/oidc", 403) }},
		"one user with many names": {"staff", func(i int) skepapi.Audited {
			return request(fmt.Sprint("/x (bank) ", i, " (staff)"), address(i), "/volumes/create", 201)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newSwarm(t)
				earlier := []skepapi.Audited{
					request("", "uid 0 (root)", "/services/create", 201), request("", "192.0.2.2:1", "/services/create", 409),
					request("bank", "192.0.2.1:1", "/containers/x/stop", 403), request("shop", "192.0.2.1:1", "/services/create", 201),
				}
				g.write(t, 2000, func(i int) skepapi.Audited { // in the same batches as the flood
					if i%2 == 1 {
						return c.record(i)
					}
					r := earlier[i/2%len(earlier)]
					r.Object = "earlier"
					return r
				})
				g.write(t, 11_000, c.record)
				objects, dropped := g.tally(t)
				if objects["earlier"] != 1000 {
					t.Errorf("%d of 1000 other records are left", objects["earlier"])
				}
				if len(dropped) != 1 || objects[""]+dropped[c.client] != 12_000 {
					t.Errorf("of 12000 requests %d have records, and the notes have %v", objects[""], dropped)
				}
			})
		})
	}
}

func TestFailuresTakeLittleOfAShare(t *testing.T) {
	var records []skepapi.Audited
	for i := range 10_000 {
		records = append(records, request("shop", "", "/services/create", []int{201, 400}[min(i/2000, 1)]))
	}
	for keep, want := range map[int]int{10: 9, 1000: 900, 2100: 2000, 9000: 2000} {
		changes, failures := 0, 0
		for i, drop := range Surplus(records, keep) {
			if !drop && records[i].Status == 201 {
				changes++
			} else if !drop {
				failures++
			}
		}
		if changes != want || failures != min(keep-want, maxFailures) {
			t.Errorf("a share of %d has %d changes and %d failures, want %d changes", keep, changes, failures, want)
		}
	}
}

func TestEachClientKeepsTheNewestRecordsOfItsShare(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		clients, keep := 1+rnd.IntN(20), rnd.IntN(500)
		records, has := make([]skepapi.Audited, rnd.IntN(1000)), map[string]int{}
		for i := range records {
			records[i] = request(fmt.Sprint("c", rnd.IntN(1+rnd.IntN(clients))), "", "/x", 200)
			has[records[i].Client]++
		}
		left, total := map[string]int{}, 0
		for i, drop := range Surplus(records, keep) {
			if !drop {
				left[records[i].Client]++
				total++
			} else if left[records[i].Client] > 0 {
				t.Fatalf("seed %d: record %d is dropped before an older one", seed, i)
			}
		}
		for client, n := range has {
			if left[client] < min(n, keep/len(has)) || total != min(keep, len(records)) {
				t.Fatalf("seed %d: of %v, %v are left in %d places", seed, has, left, keep)
			}
		}
	}
}

func TestLargeRecordsDoNotMakeLargeWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, noise := newSwarm(t), rand.NewChaCha8([32]byte{})
		record := func(i int) skepapi.Audited {
			name := make([]byte, 150)
			noise.Read(name)
			return request(fmt.Sprint("c", i/500), "", fmt.Sprintf("/volumes/%x", name), 200)
		}
		g.write(t, maxAudited, record) // twenty clients, of which each has one batch and must lose a part
		before := g.store.View().Index()
		g.write(t, 500, record)
		size := 0
		for _, b := range store.Audits.List(g.store.View()) {
			if b.Version > before {
				size += len(b.Records)
			}
		}
		if size > maxRewritten*3/2 {
			t.Errorf("one write has %d bytes", size)
		}
		objects, dropped := g.tally(t)
		total := objects[""]
		for _, n := range dropped {
			total += n
		}
		if total != maxAudited+500 {
			t.Errorf("%d records and the notes %v do not add up", objects[""], dropped)
		}
	})
}

func TestOldRecordsAndNotesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newSwarm(t)
		of := func(client string) func(int) skepapi.Audited {
			return func(int) skepapi.Audited { return request(client, "", "/x", 200) }
		}
		g.write(t, 10_500, of("first"))
		time.Sleep(defaultAuditFor - time.Hour)
		g.write(t, 1, of("second"))
		time.Sleep(2 * time.Hour)
		g.write(t, 500, of("second"))
		if objects, dropped := g.tally(t); objects[""] != 501 || len(dropped) > 0 {
			t.Errorf("%d records and the notes %v, want the newest 501 records", objects[""], dropped)
		}
	})
}
