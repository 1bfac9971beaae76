package hosts

import (
	"encoding/json"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// ledger is the reference application, the stack in testdata/ledger, with its clients. Its web tier resolves the
// name of its MariaDB for each request, and stores a numbered row. A worker books the rows, and a nightly job counts
// them. The database has a local volume, and stops slowly on request. Health checks have pipes.
type ledger struct {
	manager, dbHost string
	replicas        int // of the web tier
	release         int

	mu           sync.Mutex
	last         int   // the number of the last row that was sent
	acknowledged []int // the rows that the application has confirmed
}

// newLedger loads the application's images on the nodes. The database will run on dbHost.
func (f *fleet) newLedger(manager, dbHost string, nodes []string) *ledger {
	f.t.Helper()
	f.load("php", nodes...)
	f.load("mysql", dbHost)
	return &ledger{manager: manager, dbHost: dbHost, replicas: max(2, len(nodes))}
}

// deploy deploys a new release of all but the database, and waits until it runs. Releases start first and stop first
// in turn.
func (l *ledger) deploy(f *fleet) {
	f.t.Helper()
	l.release++
	order := []string{"start-first", "stop-first"}[l.release%2]
	g := *f
	g.env = append(slices.Clone(f.env), fmt.Sprint("RELEASE=", l.release), fmt.Sprint("REPLICAS=", l.replicas), "ORDER="+order, "DB_HOST="+l.dbHost)
	g.do(l.manager, "stack deploy --detach=false --resolve-image never -c", filepath.Join("testdata", "ledger", "stack.yml"), "ledger")
}

// waitServing waits until the application answers from its database at each of the machines.
func (l *ledger) waitServing(f *fleet, machines ...string) {
	f.t.Helper()
	for _, m := range machines {
		f.eventually("the ledger answers at "+m, func() string {
			if _, err := bookedRows(f.ip(m)); err != nil {
				return err.Error()
			}
			return ""
		})
	}
}

// bookedRows returns the rows that the worker has booked, in order.
func bookedRows(addr string) (rows []int, err error) {
	body, err := browse("http://"+addr+":8070/rows", nil)
	if err == nil && json.Unmarshal([]byte(body), &rows) != nil {
		err = fmt.Errorf("%s answered %q", addr, body)
	}
	slices.Sort(rows)
	return rows, err
}

// writeRow sends the next row on a new connection. It does not retry.
func (l *ledger) writeRow(addr string) error {
	l.mu.Lock()
	l.last++
	n := l.last
	l.mu.Unlock()
	body, err := browse(fmt.Sprintf("http://%s:8070/rows?n=%d", addr, n), url.Values{})
	if err != nil {
		return err
	}
	if body != fmt.Sprint("stored ", n) {
		return fmt.Errorf("row %d: %q", n, body)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = append(l.acknowledged, n)
	return nil
}

const (
	rowEvery    = 50 * time.Millisecond // a daemon needs several times as long to restart
	maxOpenRows = 16                    // on a busy machine, more would use up the database's connections
)

// write sends rows to the machines in turn, until the returned function is called, which returns the answers.
// Requests that wait delay others only if there are maxOpenRows of them.
func (l *ledger) write(f *fleet, machines ...string) (end func() []answered) {
	var addrs []string
	for _, m := range machines {
		addrs = append(addrs, f.ip(m))
	}
	var all []answered // guarded by l.mu
	var done sync.WaitGroup
	stop, open := make(chan struct{}), make(chan struct{}, maxOpenRows)
	done.Go(func() {
		tick := time.NewTicker(rowEvery)
		defer tick.Stop()
		for i := 0; ; i = (i + 1) % len(addrs) {
			open <- struct{}{}
			done.Go(func() {
				defer func() { <-open }()
				a := answered{Asked: time.Now().UnixNano(), Node: machines[i], Kind: "ledger"}
				if err := l.writeRow(addrs[i]); err != nil {
					a.Err = err.Error()
				}
				a.Took = int64(time.Since(a.at()))
				l.mu.Lock()
				defer l.mu.Unlock()
				all = append(all, a)
			})
			select {
			case <-stop:
				return
			case <-tick.C:
			}
		}
	})
	end = sync.OnceValue(func() []answered { close(stop); done.Wait(); return all })
	f.t.Cleanup(func() { end() })
	return end
}

// losesNoRequest sends rows to the machines while do runs. Each must be acknowledged.
func (l *ledger) losesNoRequest(f *fleet, machines []string, do func()) {
	f.t.Helper()
	end := l.write(f, machines...)
	do()
	answers := end()
	var lost []string
	var longest time.Duration
	for _, a := range answers {
		longest = max(longest, time.Duration(a.Took))
		if a.Err != "" {
			lost = append(lost, fmt.Sprintf("%s at %s, after %v: %s", a.at().Format(clock), a.Node, time.Duration(a.Took), a.Err))
		}
	}
	f.t.Logf("the ledger had %d requests; the longest took %v", len(answers), longest)
	if len(lost) > 0 {
		f.t.Errorf("the ledger lost %d of %d requests:\n%s", len(lost), len(answers), strings.Join(lost[:min(len(lost), 10)], "\n"))
	}
}

// checkRows checks that the database has every acknowledged row, that the worker books them, and that the nightly
// job counts them. No client may be writing.
func (l *ledger) checkRows(f *fleet) {
	f.t.Helper()
	l.awaitRows(f)
	f.do(l.manager, "job run --quiet ledger_nightly")
	_, report, _ := strings.Cut(f.do(l.manager, "service logs --raw ledger_nightly"), "closed the day with ")
	var counted int
	if _, err := fmt.Sscan(report, &counted); err != nil || counted < len(l.acknowledged) || counted > l.last {
		f.t.Errorf("the nightly job counted %q, want %d to %d rows", report, len(l.acknowledged), l.last)
	}
}

// awaitRows waits until the worker has booked every acknowledged row.
func (l *ledger) awaitRows(f *fleet) {
	f.t.Helper()
	f.t.Logf("%d of %d rows were acknowledged", len(l.acknowledged), l.last)
	if len(l.acknowledged) == 0 {
		f.t.Fatal("no row was acknowledged")
	}
	f.eventually("every acknowledged row is booked", func() string {
		rows, err := bookedRows(f.ip(l.manager))
		if err != nil {
			return err.Error()
		}
		lost := slices.DeleteFunc(slices.Clone(l.acknowledged), func(n int) bool { _, ok := slices.BinarySearch(rows, n); return ok })
		if len(lost) > 0 {
			return fmt.Sprintf("%d are missing: %v", len(lost), lost[:min(len(lost), 20)])
		}
		return ""
	})
}

// volumeFile returns the path of a file in the database's volume, inside its host.
func (l *ledger) volumeFile(f *fleet, name string) string {
	f.t.Helper()
	return filepath.Join(f.do(l.dbHost, "volume inspect --format {{.Mountpoint}} ledger_rows"), name)
}

// stopSlowly makes the database's next stop last for d.
func (l *ledger) stopSlowly(f *fleet, d time.Duration) {
	f.t.Helper()
	f.inside(l.dbHost, fmt.Sprintf("echo %.0f >%s", d.Seconds(), l.volumeFile(f, "stop-time")))
}

// checkVolumeUsers checks that n tasks have had the database's volume, and that each had ended by itself before the
// next began.
func (l *ledger) checkVolumeUsers(f *fleet, n int) {
	f.t.Helper()
	record := f.inside(l.dbHost, "cat "+l.volumeFile(f, "tasks"))
	var events []string
	for line := range strings.Lines(record) {
		events = append(events, strings.Fields(line)[0])
	}
	if strings.Join(events, " ") != strings.Repeat("begin end ", n-1)+"begin" {
		f.t.Fatalf("want %d tasks on the database's volume, one after the other:\n%s", n, record)
	}
}
