//go:build root

package manual

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/sshservers"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// The pages of the first month.
const (
	tutorialPage  = "docs/start/tutorial.md"
	serversPage   = "docs/start/three-servers.md"
	pushPage      = "docs/start/push-to-deploy.md"
	stagingPage   = "docs/start/staging-and-team.md"
	incidentsPage = "docs/start/incidents.md"
)

// publicAddress is that of the tutorial's server. It exists only in the test's own network.
const publicAddress = "203.0.113.1"

// counter is an application that counts its visitors in PostgreSQL, and has no Compose file.
var counter = map[string]string{
	"remove-personal-data": "#!/bin/sh\npsql $DATABASE_URL -c 'DELETE FROM visits'\n",
	"Dockerfile": "FROM postgres:15\nWORKDIR /app\nCOPY --chmod=755 remove-personal-data ./\nCOPY --chmod=755 index.cgi /www/cgi-bin/\n" +
		"ENTRYPOINT [\"start-postgres\"]\nSTOPSIGNAL SIGKILL\nEXPOSE 3000\n",
	"Procfile": "release: psql $DATABASE_URL -c 'CREATE TABLE IF NOT EXISTS visits (id serial)'\nweb: httpd -f -p $PORT -h /www\n",
	"index.cgi": `#!/bin/sh
case $REQUEST_URI in *checkout) echo 'error: no price' >&2; printf 'Status: 500 Error\r\n\r\n'; exit ;; esac
case $HTTP_USER_AGENT in skep-*) n=0 ;; *) n=$(psql $DATABASE_URL -qAtc 'INSERT INTO visits DEFAULT VALUES RETURNING id') ;; esac
printf 'Content-Type: text/plain\r\n\r\n%s, visitor %s\n' "${GREETING:-Hello}" "$n"
`,
}

// month is the state of a reader of the first month.
type month struct {
	blocks []block // not typed yet
	words  *strings.Replacer
	curl   string // lacks only the host
}

// TestFirstMonth types the five pages in order, against three servers without skep. TestManual types the colleague's part.
func TestFirstMonth(t *testing.T) {
	fleet.ParallelLong(t)
	cloud.Run(t, typeFirstMonth)
}

func typeFirstMonth(t *testing.T) {
	f := fleet.New(t)
	bridge := cloud.SetSubnet(f, "10.0.1.0/24")
	l := sshservers.NewIn(f, "a", "b", "c")
	l.Inside("a", "ip addr add "+publicAddress+"/32 dev eth0")
	l.Sh("ip route add " + publicAddress + " dev " + bridge)
	ca, in := testca.Start(l.Fleet, "a", 0), inbox.Start(l.Fleet, "a")
	target, key := backups.StartSFTP(l.Fleet, "b")

	m := &month{words: strings.NewReplacer(
		"node add --email", "node add "+ca.Flags+" --email",
		"../backup_key", key, "sftp:backup@nas.example.com:/srv/backups", target+t.TempDir(),
		"https://ntfy.example.com", in.URL, "https://monitor.example.com", in.URL,
		"seal shop", "seal shop --image postgres:15 --image postgres:18", // there is no Docker Hub
		"/checkout", checkout, "node recover", "node recover --yes", "--purge", "--purge --yes",
	)}
	for _, page := range []string{tutorialPage, serversPage, pushPage, stagingPage, incidentsPage} {
		m.blocks = append(m.blocks, blocksOf(t, page)...)
	}
	for name, text := range counter {
		fleet.WriteFile(t, filepath.Join(l.Home, "shop", name), text)
	}
	fleet.WriteFile(t, filepath.Join(l.Home, "issuer.pem"), string(ca.IssuedPEM))
	m.curl = fmt.Sprintf("curl -fsS --noproxy '*' --cacert %s/issuer.pem --resolve shop.example.com:443:%s "+
		"--resolve staging.example.com:443:%[2]s --resolve shop.customer.example:443:%[2]s "+
		"--retry 30 --retry-delay 1 --retry-all-errors https://", l.Home, publicAddress)

	l.Step("online", m.putOnline)
	l.Step("three servers", m.addServers)
	l.Step("push", m.rollBack)
	l.Step("staging", m.addStaging)
	l.Step("incidents", m.handleIncidents)
	for _, b := range m.blocks {
		t.Errorf("%s is not typed", b.at)
	}
}

// checkout is the path at which counter fails.
const checkout = "/cgi-bin/index.cgi/checkout"

// next returns the next block, which must contain a text.
func (m *month) next(l *sshservers.Laptop, text string) string {
	l.T.Helper()
	if len(m.blocks) == 0 || !strings.Contains(m.blocks[0].text, text) {
		l.T.Fatalf("the next block has no %q: %v", text, m.blocks)
	}

	b := m.blocks[0]
	m.blocks = slices.Delete(m.blocks, 0, 1)
	if b.file != "" {
		return b.text
	}
	return "cd shop\n" + m.words.Replace(b.text)
}

// loadImages takes the place of Docker Hub.
func loadImages(l *sshservers.Laptop, servers ...string) {
	l.Load("postgres", servers...)
	l.Load("postgres-official", servers...)
}

// hasVisits counts the rows of a stack. The number on its page skips some after PostgreSQL has started from a snapshot.
func hasVisits(l *sshservers.Laptop, stack string, want int) {
	l.T.Helper()
	l.Shows("skep exec "+stack+`_postgres.1 psql -Atc "SELECT '(' || count(*) || ')' FROM visits"`, fmt.Sprintf("(%d)", want))
}

func (m *month) putOnline(l *sshservers.Laptop) {
	add, rest, _ := strings.Cut(m.next(l, "node add"), "skep stack add")
	l.Sh(add)
	loadImages(l, "a")
	l.Shows("cd shop\nskep stack add"+rest, "Generated POSTGRES_PASSWORD", "URL: https://"+publicAddress, "Stack shop serves",
		"From this computer, https://"+publicAddress)
	l.Shows(m.curl+publicAddress, "Hello, visitor 1\n")
	l.Shows("skep status || true", "the swarm has no target")
	l.Sh("skep exec shop_postgres.1 pg_dump --format custom app >shop/latest.dump")

	l.Shows(m.next(l, "GREETING")+"skep stack history shop", "environment.GREETING")
	l.Shows(m.curl+publicAddress, "Welcome, visitor 2\n")
	l.Sh(m.next(l, "pg_restore"))
	l.Shows(m.curl+publicAddress, "Welcome, visitor 2\n") // the dump has one visitor
	l.Shows(m.next(l, "--host-name"), "URL: https://shop.example.com")
	l.Shows(m.curl+"shop.example.com", "Welcome, visitor 3\n")

	// The dump is among the sources that were deployed. Other sources would be a migration without a backup, which is a risk.
	l.Shows("cd shop; skep stack rm --detach=false shop; skep stack deploy; rm latest.dump", "Stack shop serves")
	l.Shows(m.curl+"shop.example.com", "Welcome, visitor 4\n")
}

func (m *month) addServers(l *sshservers.Laptop) {
	l.Shows(m.next(l, "node add"), "The swarm is ready.")
	l.Shows("skep node ls --format '{{.Hostname}} {{.ManagerStatus}}'", "a Leader\nb Reachable\nc Reachable\n")
	loadImages(l, "b", "c")
	l.Sh(m.next(l, "service scale"))
	l.Shows(m.next(l, "backup target add"), "shop_postgres: backup", "the swarm's state: backup")
	l.Shows(m.next(l, "--type ntfy"), "Test message sent to")
	l.Sh(m.next(l, "--type heartbeat"))

	status := m.next(l, "skep status")
	l.Eventually("nothing is wrong", func() string {
		if r := l.Run(status); !strings.Contains(r.Out, "Nothing is wrong.") {
			return r.Out + r.Err
		}
		return ""
	})
}

// rollBack deploys by hand in place of the push. The tests of gitdeploys have a forge.
func (m *month) rollBack(l *sshservers.Laptop) {
	l.Shows(m.next(l, "stack seal"), "Stack shop is sealed.")
	l.Sh("cd shop; sed -i 's/, visitor/, guest/' index.cgi; skep stack deploy")
	l.Shows(m.curl+"shop.example.com", "Welcome, guest 5\n")
	l.Shows(m.next(l, "stack history"), "web: image")
	l.Sh(m.next(l, "stack rollback"))
	l.Shows(m.curl+"shop.example.com", "Welcome, visitor 6\n")

	l.Sh(m.next(l, "GREETING"))
	l.Sh(m.next(l, "POSTGRES_PASSWORD"))
	l.Shows(m.curl+"shop.example.com", "Hi, visitor 7\n")
}

func (m *month) addStaging(l *sshservers.Laptop) {
	file := filepath.Join(l.Home, "shop", "compose.skep.yaml")
	fleet.WriteFile(l.T, file, withServices(l.T, file, m.next(l, "post-copy")))
	l.Sh("cd shop; skep stack deploy")
	l.Shows(m.next(l, "stack copy"), "Stack staging runs on a cleaned copy of shop")
	l.Shows(m.curl+"staging.example.com", "Hello, guest ")
	hasVisits(l, "staging", 1)

	l.Sh("sed -i 's/, guest/, friend/' shop/index.cgi")
	l.Shows(m.next(l, "stack promote"), "Stack shop gets revision")
	l.Sh(m.next(l, "--host-name-add"))
	l.Shows(m.curl+"shop.customer.example", "Hi, friend 8\n")
}

func (m *month) handleIncidents(l *sshservers.Laptop) {
	l.Shows(m.curl+"shop.example.com"+checkout+" --retry 0 2>&1 || true", "500")
	list := m.next(l, "skep requests")
	l.Eventually("the request is listed", func() string {
		if out := l.Sh(list); !strings.Contains(out, checkout) {
			return out
		}
		return ""
	})
	l.Shows(m.next(l, "--path"), "error: no price")
	l.Shows(m.next(l, "skep timeline"), "Deploy of stack shop")

	l.Sh("skep backup run") // so that the recovery has all visits
	l.Skep("machine", "kill", "a")
	l.Prints("b", "service ps --no-trunc shop_postgres", "skep node recover a")
	l.Shows(m.next(l, "skep status"), "is down")
	l.Shows(m.next(l, "node recover"), "shop_postgres-data is on")
	l.Shows(strings.ReplaceAll(m.curl, publicAddress, l.IP("b"))+"shop.example.com", "Hi, friend ")
	hasVisits(l, "shop", 9)
	l.Sh(m.next(l, "node demote"))

	l.Fails("cd shop; skep stack set shop --rm POSTGRES_PASSWORD; skep stack deploy", "the volume shop_postgres-data exists already")
	l.Shows(m.next(l, "--purge"), "Stack staging is purged.", "Stack shop is purged.")
}
