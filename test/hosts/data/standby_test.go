//go:build root

package data

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/smalldisk"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// uploads is a folder with a file for each row. Each has its number and spaces.
var uploads = database{
	name: "uploads", create: "--mount src=uploads,dst=/data --init busybox sleep 1000000", client: []string{"sh", "-e"},
	write: func(n int) string {
		return fmt.Sprintf("printf %%-2000d %d >/data/part; mv /data/part /data/%[1]d.jpg; echo %[1]d", n)
	},
}

// TestALostServerIsRecovered cuts the power of a server whose databases are being written to.
func TestALostServerIsRecovered(t *testing.T) {
	fleet.Parallel(t)
	s := newWrittenServer(t, "ext4", []string{"m1"}, databases[0], databases[2], uploads)
	s.recoverAfter(func() {})
}

// TestServersAreLostAtAnyMoment cuts the power twenty times: at random, in a pass, and first that of the standby in a pass.
// The last recovery on each kind of disk is automatic.
func TestServersAreLostAtAnyMoment(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)

	for i, fs := range []string{"ext4", "xfs"} {
		t.Run(fs, func(t *testing.T) {
			fleet.Parallel(t)
			s := newWrittenServer(t, fs, powerManagers, append(slices.Clone(databases), uploads)...)
			backups.AddShare(s.Fleet, "m1")

			r := rand.New(rand.NewPCG(testenv.Seed(t), uint64(i)))
			anyMoment := func() { time.Sleep(time.Duration(r.Int64N(int64(time.Minute)))) }
			for range 3 {
				s.recoverAfter(anyMoment)
				s.recoverAfter(s.awaitJournal)
				s.recoverAfter(s.rebootStandbyInAPass)
			}

			s.Do("m1", "swarm update --auto-recover")
			s.isAutomatic = true
			s.recoverAfter(anyMoment)
		})
	}
}

// writtenServer is a worker whose services take numbered writes. None has a label.
type writtenServer struct {
	*fleet.Fleet
	home, standby string
	writers       []*rowWriter
	isAutomatic   bool
	fed           time.Time // all standbys are newer
}

func newWrittenServer(t *testing.T, fs string, managers []string, all ...database) *writtenServer {
	f := fleet.New(t, slices.Concat(serverDisks(t, fs), managers, []string{"w1", "w2"})...)
	f.Swarm(managers, []string{"w1", "w2"})
	f.Prioritize()
	s := &writtenServer{Fleet: f, home: "w1", standby: "w2"}

	f.Do("m1", "node update --availability pause w2")
	for _, db := range all {
		image := map[string]string{"mariadb": "mysql", "uploads": "busybox"}[db.name]
		f.Load(cmp.Or(image, db.name), "w1", "w2")
		f.Do("m1", "service create --detach --no-resolve-image --constraint node.role==worker --name "+db.name+" "+db.create)
		s.writers = append(s.writers, &rowWriter{db: db, f: f, pause: 50 * time.Millisecond})
	}

	for _, db := range all {
		if f.Running("m1", db.name, 1); db.write == nil {
			db.createTables(f)
		}
	}
	f.Do("m1", "node update --availability active w2")

	return s
}

// recoverAfter lets the writers write until all standbys have some of that, waits for a moment, and cuts the power. After
// the recovery, the lost server returns and gets the next standbys.
func (s *writtenServer) recoverAfter(moment func()) {
	s.LimitMemory(s.home, 1<<30)
	var stops []func()
	for _, w := range s.writers {
		stops = append(stops, w.start())
		w.awaitRows()
	}
	s.fed = time.Now()
	s.awaitStandbys(s.fed)

	moment()
	smalldisk.CutPower(s.Fleet, s.home)
	cut := time.Now()
	waitsWith(s.Fleet, "m1", "uploads", "skep node recover "+s.home)
	for _, stop := range stops {
		stop()
	}

	said, began := s.losses(), cut
	if s.isAutomatic {
		time.Sleep(cluster.RecoveryWait - time.Since(cut))
	} else {
		began = time.Now()
		s.Do("m1", "node recover --yes "+s.home)
	}

	for _, w := range s.writers {
		await.TaskOn(s.Fleet, "m1", w.db.name, s.standby)
		w.db.query(s.Fleet, map[bool]string{true: "select 1;", false: "true"}[w.db.write == nil])
	}
	s.T.Logf("all answer %.1f s after the command, or after the cut if it is automatic", time.Since(began).Seconds())

	for _, w := range s.writers {
		s.checkRows(w, said[w.db.name])
	}

	s.Skep("machine", "start", s.home)
	for _, w := range s.writers {
		await.Warning(s.Fleet, "m1", true, "only the volume "+w.db.name+cluster.AsideMark)
		s.Eventually("the former data is removed", func() string {
			return s.Try(s.home, "volume rm "+s.Do(s.home, "volume ls -q --filter name=^"+w.db.name+cluster.AsideMark)).Err
		})
	}
	s.home, s.standby = s.standby, s.home
}

// losses returns what skep says of each service.
func (s *writtenServer) losses() map[string]skepapi.Loss {
	all := map[string]skepapi.Loss{}
	for _, l := range apiclient.List[skepapi.Loss](s.Fleet, "m1", "/skep/losses") {
		all[strings.Join(l.Services, " ")] = l
	}

	return all
}

// awaitStandbys waits until all standbys are of a later time. That takes longer than other waits if the machine is so busy
// that freezes reach their limit, since the next pass then comes after 100 seconds or more.
func (s *writtenServer) awaitStandbys(after time.Time) {
	lags := func(l skepapi.Loss) bool {
		return l.Standby != s.standby || l.At.Before(after) || l.Automatic != s.isAutomatic
	}

	for began := time.Now(); ; time.Sleep(250 * time.Millisecond) {
		all := slices.Collect(maps.Values(s.losses()))
		if len(all) == len(s.writers) && !slices.ContainsFunc(all, lags) {
			return
		}
		if time.Since(began) > 5*fleet.Patience {
			s.T.Fatalf("the standbys are %+v", all)
		}
	}
}

// awaitJournal returns while the standby is receiving or applying a pass.
func (s *writtenServer) awaitJournal() {
	pattern := filepath.Join(s.Disk(s.standby), "volumes/.standby/volumes/*/journal")
	catch(s.Fleet, "a pass", 2*time.Millisecond, func() bool {
		journals, _ := filepath.Glob(pattern)
		return len(journals) > 0
	})
}

func (s *writtenServer) rebootStandbyInAPass() {
	s.awaitJournal()
	smalldisk.CutPower(s.Fleet, s.standby)
	s.Skep("machine", "start", s.standby)
	s.awaitStandbys(time.Time{})
}

// checkRows fails unless a recovered database is sound, and lacks only its last rows, none from before the time that skep
// has named.
func (s *writtenServer) checkRows(w *rowWriter, said skepapi.Loss) {
	rows := s.soundRows(w.db)
	isLost := func(n int) bool { _, has := slices.BinarySearch(rows, n); return !has }

	first := slices.IndexFunc(w.acknowledged, isLost)
	if first < 0 {
		s.T.Logf("%s has lost nothing", w.db.name)
		return
	}

	lost := w.acknowledged[first:]
	from, to := w.times[lost[0]], w.times[lost[len(lost)-1]]
	s.T.Logf("%s has lost %d rows of %.1f s; skep said %d s", w.db.name, len(lost), to.Sub(from).Seconds(), said.Seconds)

	if slices.ContainsFunc(lost, func(n int) bool { return !isLost(n) }) {
		s.T.Errorf("%s lacks row %d, and has a later one", w.db.name, lost[0])
	}
	if said.At.Before(s.fed) {
		s.T.Errorf("%s is recovered from a copy that is older than its standby: %+v", w.db.name, said)
	}
	if from.Before(said.At) || to.Sub(from).Seconds() > float64(said.Seconds) {
		s.T.Errorf("%s lacks the rows from %s to %s, and skep said %+v", w.db.name, from, to, said)
	}
	w.acknowledged = w.acknowledged[:first]
}

// soundRows returns the sorted rows of a database, after its own check.
func (s *writtenServer) soundRows(db database) (rows []int) {
	if db.write == nil {
		return db.verify(s.Fleet, nil)
	}

	if torn := db.query(s.Fleet, "find /data -name '*.jpg' ! -size 2000c"); torn != "" {
		s.T.Fatalf("these files are not whole: %s", torn)
	}
	for word := range strings.FieldsSeq(db.query(s.Fleet, "find /data -name '*.jpg' -exec cat {} + | tr -s ' '")) {
		n, _ := strconv.Atoi(word)
		rows = append(rows, n)
	}
	slices.Sort(rows)

	return rows
}
