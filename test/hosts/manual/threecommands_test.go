//go:build root

package manual

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/sshservers"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// publicAddress is that of the tutorial's server. It exists only in the test's own network.
const publicAddress = "203.0.113.1"

// counter is an application that counts its visitors in PostgreSQL, and has no Compose file.
var counter = map[string]string{
	"Dockerfile": "FROM postgres:15\nCOPY --chmod=755 index.cgi /www/cgi-bin/\nENTRYPOINT [\"start-postgres\"]\nSTOPSIGNAL SIGKILL\nEXPOSE 3000\n",
	"Procfile":   "release: psql $DATABASE_URL -c 'CREATE TABLE IF NOT EXISTS visits (id serial)'\nweb: httpd -f -p $PORT -h /www\n",
	"index.cgi": `#!/bin/sh
case $HTTP_USER_AGENT in skep-*) n=0 ;; *) n=$(psql $DATABASE_URL -qAtc 'INSERT INTO visits DEFAULT VALUES RETURNING id') ;; esac
printf 'Content-Type: text/plain\r\n\r\n%s, visitor %s\n' "${GREETING:-Hello}" "$n"
`,
}

// TestThreeCommands types docs/start/tutorial.md, against one server without skep.
func TestThreeCommands(t *testing.T) {
	fleet.ParallelLong(t)
	cloud.Run(t, typeThreeCommands)
}

func typeThreeCommands(t *testing.T) {
	f := fleet.New(t)
	bridge := cloud.SetSubnet(f, "10.0.1.0/24")
	l := sshservers.NewIn(f, "a")
	l.Inside("a", "ip addr add "+publicAddress+"/32 dev eth0")
	l.Sh("ip route add " + publicAddress + " dev " + bridge)
	ca := testca.Start(l.Fleet, "a", 0)
	target, key := backups.StartSFTP(l.Fleet, "a")
	words := strings.NewReplacer("node add ", "node add "+ca.Flags+" ",
		"../backup_key", key, "sftp:backup@nas.example.com:/srv/backups", target+t.TempDir())
	var blocks []string
	for _, b := range blocksOf(t, "docs/start/tutorial.md") {
		blocks = append(blocks, "cd shop\n"+words.Replace(b.text))
	}
	if len(blocks) != 4 {
		t.Fatalf("the tutorial has %d blocks of commands", len(blocks))
	}
	for name, text := range counter {
		fleet.WriteFile(t, filepath.Join(l.Home, "shop", name), text)
	}
	fleet.WriteFile(t, filepath.Join(l.Home, "issuer.pem"), string(ca.IssuedPEM))
	curl := fmt.Sprintf("curl -fsS --noproxy '*' --cacert %s/issuer.pem --resolve shop.example.com:443:%s "+
		"--retry 30 --retry-delay 1 --retry-all-errors https://", l.Home, publicAddress)

	add, rest, _ := strings.Cut(blocks[0], "skep stack add")
	l.Sh(add)
	l.Load("postgres", "a") // there is no Docker Hub
	l.Load("postgres-official", "a")
	l.Shows("cd shop\nskep stack add"+rest, "Generated POSTGRES_PASSWORD", "URL: https://"+publicAddress, "Stack shop serves",
		"From this computer, https://"+publicAddress)
	l.Shows(curl+publicAddress, "Hello, visitor 1\n")
	l.Shows("skep status || true", "the swarm has no target")

	l.Shows(blocks[1], "environment.GREETING")
	l.Shows(curl+publicAddress, "Hello, visitor 2\n")
	l.Shows(blocks[2], "URL: https://shop.example.com")
	l.Shows(curl+"shop.example.com", "Welcome, visitor 3\n")
	l.Sh(blocks[3])

	l.Shows("cd shop; skep stack rm --detach=false shop; skep stack deploy", "Stack shop serves")
	l.Shows(curl+"shop.example.com", "Welcome, visitor 4\n")
	l.Fails("cd shop; skep stack set shop --rm POSTGRES_PASSWORD; skep stack deploy", "the volume shop_postgres-data exists already")
}
