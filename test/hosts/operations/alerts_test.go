//go:build root

package operations

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/conda"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const (
	crashLine = "panic: <!channel> é"
	crashing  = " -d --no-resolve-image --restart-delay 1s --label com.docker.stack.namespace=shop busybox sh -c"
	crash     = "echo '" + crashLine + "'; exit 3"
)

// TestAlertsByMailAndNtfy sends to Mailpit, which requires STARTTLS and a login, and to an ntfy that requires a login.
func TestAlertsByMailAndNtfy(t *testing.T) {
	fleet.Parallel(t)
	mailpit, ntfy := conda.Program(t, "mailpit"), conda.Program(t, "ntfy")
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	dir, ip := t.TempDir(), f.IP("m1")
	f.Inside("m1", "cd "+dir+"; echo skep:p@ss >users; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mail "+
		"-addext subjectAltName=IP:"+ip+" -keyout key.pem -out cert.pem 2>&1")
	f.Background("m1", fmt.Sprintf("%s --disable-version-check --smtp-disable-rdns -d %[2]s/mail.db -l %[3]s:8025 -s %[3]s:587 --smtp-require-starttls "+
		"--smtp-tls-cert %[2]s/cert.pem --smtp-tls-key %[2]s/key.pem --smtp-auth-file %[2]s/users", mailpit, dir, ip))
	env := "env NTFY_PASSWORD=word NTFY_AUTH_DEFAULT_ACCESS=read-only NTFY_AUTH_FILE=" + dir + "/ntfy.db " + ntfy
	f.Background("m1", env+" serve --listen-http "+ip+":8080")
	serves := func(url string, words ...string) {
		t.Helper()
		f.Eventually(url, func() string {
			out := f.Inside("m1", "curl -sS --noproxy '*' '"+url+"' 2>&1; true")
			if slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(out, w) }) {
				return fmt.Sprintf("want %q in %s", words, out)
			}
			return ""
		})
	}
	// The server exits if another process sets its database up at the same time.
	serves("http://"+ip+":8080/v1/health", `"healthy":true`)
	f.Inside("m1", env+" user add --role admin skep")

	const addMail = "alert receiver add --logs --from skep@example.com --to ops@example.com "
	trusting := addMail + "--ca-cert " + dir + "/cert.pem "
	f.Prints("m1", trusting+"mail smtp://skep:p%40ss@"+ip, "Test message sent to")
	f.Refused(1, "certificate signed by unknown authority", "m1", addMail+"wrong smtp://skep:p%40ss@"+ip)
	f.Refused(1, "login: 535", "m1", trusting+"wrong smtp://skep:other@"+ip)
	f.Prints("m1", "alert receiver add --logs --type ntfy phone http://skep:word@"+ip+":8080/swarm", "Test message sent to")
	f.Refused(1, "403 Forbidden", "m1", "alert receiver add --type ntfy wrong http://"+ip+":8080/swarm")
	f.Do("m1", "alert receiver rm wrong")

	f.Do("m1", "swarm update --alert-after 2s")
	f.Do("m1", "service create --name shop_web"+crashing, crash)
	mail, topic := "http://"+ip+":8025/api/v1/message/latest", "http://"+ip+":8080/swarm/json?poll=1"
	serves(mail, `"Subject":"[skep] Problem: Service shop_web lacks replicas"`, "exit (3)", `panic: \u003c!channel\u003e é`)
	serves(topic, `"title":"Problem: Service shop_web lacks replicas"`, `panic: \u003c!channel\u003e é`)
	f.Do("m1", "service rm shop_web")
	serves(mail, "[skep] Resolved: Service shop_web", "shop_web has been removed")
	serves(topic, "Resolved: Service shop_web")
}

func TestAllManagersShowAProblemOfAFollowersHost(t *testing.T) {
	fleet.Parallel(t)
	managers := []string{"m1", "m2", "m3"}
	f := fleet.New(t, managers...)
	f.Swarm(managers, nil)
	f.Do("m3", "run -d --name holder --stop-signal KILL -p 8099:80 skep/whoami")
	f.Do("m1", fleet.CreateQuiet+"--name port --replicas 0 -p 8099:80 skep/whoami")
	await.Warning(f, "m2", true, "node m3: published port 8099")
	for _, m := range managers {
		f.Prints(m, "status", "holds a published port on node m3")
	}
}
