//go:build root

package availability

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/smalldisk"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// site is a swarm of three managers with the example as the stack pg, and an application on it as the stack shop.
type site struct {
	*fleet.Fleet
	nodes      []string // commands go to the first
	project    string   // a copy of the example
	nameServer string
	s3Refuses  atomic.Bool
	s3Hangs    atomic.Bool
	lost       atomic.Value // the address of a node that must not reach S3, through which its rows would survive
	rows       ledger
}

func startSite(t *testing.T) *site {
	f := fleet.New(t)
	cloud.SetSubnet(f, cloud.Subnet)
	f.Timeout = 2 * fleet.CmdTimeout // one command reboots or updates all three members in turn
	s := &site{Fleet: f, project: filepath.Join(f.T.TempDir(), "postgres-ha")}
	s.startSwarm("m1", "m2", "m3")
	s.nameServer = acmetest.StartKnot(f.T, f.OwnAddr("m1"), map[string]string{"a.test": ""})
	s.do("secret create tsig", f.File(acmetest.TSIGKey))
	s.do("gateway enable --no-acme --dns rfc2136 --dns-secret tsig", "--dns-server", s.nameServer, "--dns-resolver", s.nameServer,
		"--records", shopName, "--records", staticName, "--records-ttl", ttl.String())

	f.Run("cp", "-r", filepath.Join(fleet.Repo(), "examples/postgres-ha"), s.project)
	f.Run("rm", "-rf", filepath.Join(s.project, "secrets"))
	// The packages are in the image that `make images` has built from the same file.
	copies := regexp.MustCompile(`(?m)^COPY .*\n`).FindAllString(s.read("image/Dockerfile"), -1)
	s.write("image/Dockerfile", "FROM postgres-ha\n"+strings.Join(copies, ""))
	// The subtests start the jobs, so that their results do not depend on the time of day.
	s.write("compose.yaml", regexp.MustCompile(`(skep.schedule:) .*`).ReplaceAllString(s.read("compose.yaml"), "$1 0 0 29 2 *"))
	if long() {
		bucket := strings.NewReplacer("s3.example.com", s.serveBucket(), "your-access-key", backups.AccessKey)
		s.write("s3.env", bucket.Replace(s.read("s3.env"))+"PGBACKREST_REPO1_STORAGE_VERIFY_TLS=n\n")
	} else {
		// A failover needs no S3 server. The archive is in the primary's container, and is lost with it.
		s.write("s3.env", "PGBACKREST_REPO1_TYPE=posix\nPGBACKREST_REPO1_PATH=/tmp/archive\n")
		f.Prioritize() // in a long run, several such swarms would starve the test's own clients
	}
	s.follow("Deploy it", "$S3_SECRET", backups.SecretKey)
	s.sql("set role app; create table entries (n int)")

	f.Run("cp", "testdata/web.py", s.project)
	s.write("shop.yaml", s.codeBlock("Connect an application"))
	s.do("stack deploy --resolve-image never shop -c", filepath.Join(s.project, "shop.yaml"), "-c", "testdata/shop.yaml")
	return s
}

func (s *site) startSwarm(nodes ...string) {
	s.nodes = nodes
	s.createServers(nodes...)
	s.Swarm(nodes, nil)
	s.Load("postgres-ha", nodes...)
}

func (s *site) createServers(names ...string) {
	create := append([]string{"create", "--daemon-arg=--fs=ext4"}, smalldisk.Flags(s.T, fleet.SkepBin())...)
	s.Skep("machine", append(create, names...)...)
}

// serveBucket starts an S3 server with the bucket, and returns the address of a proxy with TLS, which pgBackRest requires.
func (s *site) serveBucket() string {
	s.Skep("machine", "create", "store")
	s3 := backups.StartS3(s.Fleet, "store")
	s.Eventually("the bucket stores a file", func() string {
		return s.Exec(nil, "curl", "-fsS", "--noproxy", "*", "-T", "testdata/web.py", "http://"+s.IP("store")+":8888/buckets/backups/").Err
	})
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(s3, "http://")})
	proxy.ErrorLog = log.New(io.Discard, "", 0) // its clients lose power
	handler := func(w http.ResponseWriter, r *http.Request) {
		for s.s3Hangs.Load() && r.Context().Err() == nil {
			<-time.After(fleet.PollEvery)
		}
		if from, _, _ := net.SplitHostPort(r.RemoteAddr); s.s3Refuses.Load() || s.lost.Load() == from {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		proxy.ServeHTTP(w, r)
	}
	l, err := net.Listen("tcp", net.JoinHostPort(s.OwnAddr("store"), "0"))
	if err != nil {
		s.T.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(handler)}}
	server.StartTLS()
	s.T.Cleanup(func() { server.Config.Close() })
	return l.Addr().String()
}

// step runs a subtest that begins with a complete cluster, and must end with one that has all acknowledged rows.
func (s *site) step(name string, run func(*site)) {
	parent := s.Fleet
	defer func() { s.Fleet = parent }()
	parent.Step(name, func(f *fleet.Fleet) {
		s.Fleet = f
		defer s.logFailure()
		run(s)
		s.awaitMembers()
		s.checkRows()
	})
}

func (s *site) logFailure() {
	if s.T.Failed() {
		for _, line := range []string{"stack ps --no-trunc pg", "service logs -t --since 6m pg_db", "service logs -t -n 10 pg_proxy"} {
			r := s.Try(s.nodes[0], line)
			s.T.Logf("%s\n%s%s", line, withoutRepeats(r.Out), withoutRepeats(r.Err))
		}
	}
}

// withoutRepeats returns the first fifty of all lines that differ only in their figures. Failed connections would
// otherwise bury the lines with their cause.
func withoutRepeats(text string) (kept string) {
	seen := map[string]int{}
	for line := range strings.Lines(text) {
		shape := sanitize.WithoutFigures(line)
		if seen[shape]++; seen[shape] <= 50 {
			kept += line
		}
	}
	return kept
}

func (s *site) do(line string, more ...string) string {
	s.T.Helper()
	return s.Do(s.nodes[0], line, more...)
}

// trySQL runs a query on the primary. It uses a member's container, which costs less than a new one.
func (s *site) trySQL(query string) fleet.Result {
	password := strings.TrimSpace(s.read("secrets/admin_password"))
	return s.Try(s.nodes[0], "exec -e PGPASSWORD="+password+" pg_db psql -qAt -d",
		"host=db-1,db-2,db-3 target_session_attrs=primary dbname=app connect_timeout=3", "-c", query)
}

func (s *site) sql(query string) string {
	s.T.Helper()
	r := s.trySQL(query)
	if r.Exit != 0 {
		s.T.Fatalf("%s: %s", query, r.Err)
	}
	return strings.TrimSpace(r.Out)
}

// awaitMembers waits until the site can lose a server, and returns the task of the primary.
func (s *site) awaitMembers() (primary fleet.Task) {
	for _, service := range []string{"pg_db", "pg_etcd", "pg_proxy"} {
		s.Running(s.nodes[0], service, 3)
	}
	s.Eventually("two standbys stream", func() string {
		r := s.trySQL(`select replace(pg_read_file('/etc/hostname'), 'db-', 'pg_db.') from pg_stat_replication
			where state = 'streaming' and sync_state = 'quorum' having count(*) = 2`)
		for _, primary = range s.Tasks(s.nodes[0], "pg_db", "desired-state=running") {
			if primary.Name == strings.TrimSpace(r.Out) {
				return ""
			}
		}
		return fmt.Sprintf("%+v", r)
	})
	return primary
}

func (s *site) read(file string) string {
	text, err := os.ReadFile(filepath.Join(s.project, file))
	if err != nil {
		s.T.Fatal(err)
	}
	return string(text)
}

func (s *site) write(file, text string) { fleet.WriteFile(s.T, filepath.Join(s.project, file), text) }

// codeBlock returns the first code block below a heading of the example's README.
func (s *site) codeBlock(heading string) string {
	m := regexp.MustCompile("(?s)\n## " + heading + "\n.*?```\\w+\n(.*?)```").FindStringSubmatch(s.read("README.md"))
	if m == nil {
		s.T.Fatalf("the README has no code below %q", heading)
	}
	return m[1]
}

// follow types the commands below a heading of the README, after replacing pairs of old and new strings.
func (s *site) follow(heading string, oldnew ...string) string {
	s.T.Helper()
	return s.shell(strings.NewReplacer(oldnew...).Replace(s.codeBlock(heading)))
}

// shell runs commands in the project's folder. They must succeed.
func (s *site) shell(script string) string {
	s.T.Helper()
	r := s.Shell(s.nodes[0], `set -e; exec 2>&1; PATH=${CLI%/*}:$PATH; cd `+s.project+"\n"+script)
	s.T.Logf("%s\n%s", script, r.Out)
	if r.Exit != 0 {
		s.T.Fatalf("exit %d", r.Exit)
	}
	return r.Out
}
