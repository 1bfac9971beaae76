//go:build root

package data

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// database is a real database with a table of numbered rows, and a total that each transaction keeps equal to their sum.
type database struct {
	name, create string
	client       []string // reads statements, prints results at once, and ends at the first error
	setup        string
	check        []string // of its own files; prints sound if all is well
	sound        string
	// write returns the statements that add a row and then print its number. It is nil for SQL.
	write func(n int) string
}

var databases = []database{
	{
		name: "postgres", create: "--mount src=postgres,dst=/var/lib/postgresql/data postgres start-postgres " +
			"-c shared_buffers=4MB -c max_wal_size=32MB -c min_wal_size=32MB",
		client: []string{"psql", "-h", "127.0.0.1", "-qAt", "-v", "ON_ERROR_STOP=1"},
		check:  []string{"sh", "-c", "pg_amcheck --install-missing --heapallindexed postgres && echo sound"}, sound: "sound",
	},
	{
		name: "mariadb", create: "--mount src=mariadb,dst=/var/lib/mysql --env MYSQL_ALLOW_EMPTY_PASSWORD=yes --env MYSQL_DATABASE=d --health-interval 500ms " +
			"--health-start-period 3m mysql mariadbd --innodb-buffer-pool-size=8M --innodb-log-file-size=8M --innodb-flush-method=O_DIRECT",
		client: []string{"mariadb", "--unbuffered", "--skip-column-names", "--skip-reconnect", "d"},
		check:  []string{"mariadb", "d", "-e", "check table entries extended"}, sound: "status\tOK",
	},
	{
		name: "sqlite", create: "--mount src=sqlite,dst=/data --init sqlite sleep 1000000",
		client: []string{"sqlite3", "-bail", "-cmd", ".timeout 60000", "/data/db"}, setup: "pragma journal_mode=wal;",
		check: []string{"sqlite3", "/data/db", "pragma integrity_check"}, sound: "ok",
	},
}

// TestDatabasesSurviveBackupsAndMoves backs up, restores and moves databases under writes.
func TestDatabasesSurviveBackupsAndMoves(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	const rounds = 20
	for _, fs := range []string{"ext4", "xfs"} {
		t.Run(fs, func(t *testing.T) {
			fleet.Parallel(t)
			f := fleet.New(t, append(serverDisks(t, fs), "m1", "w1")...)
			f.Swarm([]string{"m1"}, []string{"w1"})
			for _, image := range []string{"postgres", "mysql", "sqlite"} {
				f.Load(image, "m1", "w1")
			}
			backups.AddShare(f, "m1")
			var all sync.WaitGroup // they mostly wait, so they take no places of parallel tests
			for _, db := range databases {
				all.Go(func() { t.Run(db.name, func(t *testing.T) { db.survive(f.In(t), rounds) }) })
			}
			all.Wait()
		})
	}
}

func (db database) survive(f *fleet.Fleet, rounds int) {
	f.Do("m1", "service create --detach --no-resolve-image --keep-data --backup @yearly --name "+db.name+" "+db.create)
	node := f.Running("m1", db.name, 1)[0].Node
	db.createTables(f)
	w := &rowWriter{db: db, f: f}
	for range rounds {
		stop := w.start()
		before := w.awaitRows()
		f.T.Log(f.Do("m1", "backup run "+db.name))
		w.awaitRows()
		stop()
		f.Do("m1", "backup restore "+db.name)
		if rows := db.verify(f, before); slices.Contains(rows, w.acknowledged[len(w.acknowledged)-1]) {
			f.T.Fatal("the database has a row from after the backup: it was not restored")
		}
		f.Do(node, "volume rm "+f.Do(node, "volume ls -q --filter name=^"+db.name+".replaced"))

		w.acknowledged, node = before, other(node, "m1", "w1")
		stop = w.start()
		w.awaitRows()
		f.Do("m1", "volume move "+db.name+" "+node)
		w.awaitRows()
		stop()
		await.TaskOn(f, "m1", db.name, node)
		db.verify(f, w.acknowledged)
	}
	f.T.Logf("%d rows were acknowledged and kept", len(w.acknowledged))
}

func (db database) createTables(f *fleet.Fleet) {
	db.query(f, "select 1;")
	db.query(f, db.setup+"create table entries (n integer primary key, filler text); create table total (amount bigint); insert into total values (0);")
}

func (db database) command(f *fleet.Fleet, args []string) *exec.Cmd {
	cmd := exec.CommandContext(f.T.Context(), fleet.SkepBin(), append([]string{"exec", "-i", db.name + ".1"}, args...)...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+f.Socket("m1"))
	return cmd
}

// query runs statements when the database is ready.
func (db database) query(f *fleet.Fleet, statements string) (result string) {
	f.T.Helper()
	f.Running("m1", db.name, 1)
	f.Eventually(statements, func() string {
		cmd := db.command(f, db.client)
		cmd.Stdin = strings.NewReader(statements + "\n")
		out, err := cmd.CombinedOutput()
		if result = string(out); err != nil {
			return fmt.Sprint(err, ": ", result)
		}
		return ""
	})
	return result
}

// verify checks that the database is sound and balanced and has the rows, and returns all that it has.
func (db database) verify(f *fleet.Fleet, want []int) (rows []int) {
	f.T.Helper()
	sum := 0
	for _, word := range strings.Fields(db.query(f, "select n from entries order by n;")) {
		n, _ := strconv.Atoi(word)
		rows, sum = append(rows, n), sum+n
	}
	if total := strings.TrimSpace(db.query(f, "select amount from total;")); total != strconv.Itoa(sum) {
		f.T.Fatalf("the rows add up to %d, and the total is %s", sum, total)
	}
	for _, n := range want {
		if _, has := slices.BinarySearch(rows, n); !has {
			f.T.Fatalf("the acknowledged row %d of %d is lost", n, len(want))
		}
	}
	if got := f.Do("m1", "exec "+db.name+".1", db.check...); !strings.HasSuffix(got, db.sound) {
		f.T.Fatalf("the database's own check says: %s", got)
	}
	return rows
}

// rowWriter writes one transaction after the other, and connects again when its task is replaced.
type rowWriter struct {
	db    database
	f     *fleet.Fleet
	last  int
	pause time.Duration // between two rows, beyond the least

	mu           sync.Mutex
	acknowledged []int
	times        map[int]time.Time // of the acknowledgements
}

func (w *rowWriter) start() (stop func()) {
	if w.times == nil {
		w.times = map[int]time.Time{}
	}
	ending := make(chan struct{})
	var writing sync.WaitGroup
	writing.Go(func() {
		for w.session(ending) {
			time.Sleep(400 * time.Millisecond) // each attempt starts a process
		}
	})
	stop = sync.OnceFunc(func() { close(ending); writing.Wait() })
	w.f.T.Cleanup(stop)
	return stop
}

// session writes until its client ends or the writer should. It reports whether to go on.
func (w *rowWriter) session(ending <-chan struct{}) bool {
	cmd := w.db.command(w.f, w.db.client)
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	if cmd.Start() != nil {
		return false
	}
	defer cmd.Wait()
	defer in.Close()
	for answers := bufio.NewScanner(out); ; time.Sleep(10*time.Millisecond + w.pause) {
		select {
		case <-ending:
			return false
		default:
		}
		w.last++
		fmt.Fprintln(in, w.db.statements(w.last))
		if !answers.Scan() || answers.Text() != strconv.Itoa(w.last) {
			return true
		}
		w.mu.Lock()
		w.acknowledged, w.times[w.last] = append(w.acknowledged, w.last), time.Now()
		w.mu.Unlock()
	}
}

func (db database) statements(n int) string {
	if db.write != nil {
		return db.write(n)
	}

	return fmt.Sprintf("begin; insert into entries values (%[1]d, '%[2]s'); update entries set filler = '%[1]d%[2]s' where n = %[3]d; "+
		"update total set amount = amount + %[1]d; commit; select %[1]d;", n, strings.Repeat("filler", 200), n/2)
}

// awaitRows waits for some more acknowledged rows, and returns all.
func (w *rowWriter) awaitRows() (rows []int) {
	w.f.T.Helper()
	want := -1
	eventually(w.f, "rows are acknowledged", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		if rows = slices.Clone(w.acknowledged); want < 0 {
			want = len(rows) + 20
		}
		return len(rows) >= want
	})
	return rows
}
