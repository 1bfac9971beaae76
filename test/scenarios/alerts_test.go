package scenarios

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/manager/alerts/send"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestAlerts has a service crash, and then loses the leader and the quorum, with receivers that work, hang and fail.
func TestAlerts(t *testing.T) {
	const crashLine = "panic: <!channel> é"
	inSwarm(t, "m1 m2 m3", func(t *testing.T, f *fleet.Fleet) {
		in := inbox.Start(f, "m1")
		f.Do("m2", "swarm update --alert-after 5s")
		f.Says("No receiver is told", "m2", "alert ls")
		f.Prints("m2", "status", "leader, ready", "No receiver is told", "Nothing is wrong.")
		f.Do("m2", "alert receiver add --no-test hangs "+in.URL+"/hangs")
		f.Refused(1, "answers with 500", "m2", "alert receiver add fails "+in.URL+"/fails/hunter2")
		_, secret, _ := strings.Cut(strings.Split(f.Do("m2", "alert receiver add --logs all "+in.URL+"/all/hunter2"), "\n")[0], "whsec_")
		f.Do("m2", "alert receiver add --stack shop shop "+in.URL+"/shop")
		f.Refused(1, "receiver cafe not found", "m2", "alert receiver update --stack cafe cafe")
		f.Do("m2", "alert receiver add --no-test cafe "+in.URL+"/cafe")
		f.Do("m2", "alert receiver update --stack cafe cafe")
		f.Do("m2", "alert receiver add --type slack --logs chat "+in.URL+"/chat")
		f.Do("m2", "alert receiver add --type heartbeat --every 1s --no-test pulse "+in.URL+"/pulse")

		f.Do("m1", "service create --name shop_web --constraint node.hostname==m1 -d --restart-delay 1s "+
			"-l com.docker.stack.namespace=shop busybox sh -c", "echo '"+crashLine+"'; exit 3")
		m := in.Await("all", "firing replicas shop_web")
		key, _ := base64.StdEncoding.DecodeString(secret)
		mac := hmac.New(sha256.New, key)
		io.WriteString(mac, m.Header.Get("Webhook-Id")+"."+m.Header.Get("Webhook-Timestamp")+"."+m.Body)
		if len(key) != 32 || m.Header.Get("Webhook-Signature") != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
			t.Errorf("the signature is wrong: %q", m.Header)
		}
		if !slices.Contains(m.Log, crashLine) || !strings.Contains(m.Reason, "exit (3)") || in.Await("shop", m.String()).Log != nil {
			t.Errorf("the message is %s, or a receiver without --logs has got them", m.Body)
		}
		f.Eventually("the chat has the line as text", func() string {
			if !slices.ContainsFunc(in.Calls("chat"), func(c inbox.Call) bool { return strings.Contains(c.Body, `\u0026lt;!channel\u0026gt; é`) }) {
				return "it has not"
			}
			return ""
		})
		await.Warning(f, "m3", true, "alerts do not reach receiver fails")
		limitsAlerts(f)
		for _, m := range []string{"m1", "m2", "m3"} {
			showsProblems(f, m, "Service shop_web lacks replicas")
		}
		contains(t, f.Try("m2", "service ls").Err, "Service shop_web lacks replicas")
		f.Do("m1", "alert receiver rm fails")
		f.Do("m1", "service update -d --args", "sleep 3600", "--stop-signal", "KILL", "shop_web")
		in.Await("all", "resolved replicas shop_web")

		f.Skep("machine", "kill", "m1")
		if m = in.Await("all", "firing node m1"); len(m.Affected) != 1 || !strings.Contains(m.Affected[0], "shop_web") || !strings.Contains(m.Reason, "2 of 3") {
			t.Errorf("the message of the lost leader is %s", m.Body)
		}
		beats := len(in.Calls("pulse"))
		f.Eventually("the new leader sends heartbeats", func() string { return strings.Repeat("none", max(0, beats+1-len(in.Calls("pulse")))) })
		f.Skep("machine", "kill", "m2")
		in.Await("all", "firing no-leader m3")
		f.Prints("m3", "alert ls", "Manager m3 finds no leader", "Manager m1 is down")
		showsProblems(f, "m3", "Manager m3 finds no leader", "Unknown: the present state")
		f.Skep("machine", "start", "m1", "m2")
		in.Await("all", "resolved no-leader m3")
		in.Await("all", "resolved node m1")
		if calls := in.Calls("cafe"); len(calls) != 1 || calls[0].Event != send.Test {
			t.Errorf("the receiver of another stack has got %v", calls)
		}
	})
}

// showsProblems checks that `status` prints the texts and exits with 2.
func showsProblems(f *fleet.Fleet, m string, texts ...string) {
	r := f.Try(m, "status")
	if r.Exit != 2 || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(r.Out, text) }) {
		f.T.Errorf("%s: exit code %d, want 2 and %q in\n%s%s", m, r.Exit, texts, r.Out, r.Err)
	}
}

// limitsAlerts checks the roles while shop_web crashes.
func limitsAlerts(f *fleet.Fleet) {
	shop, cafe := operator(f, "shop"), operator(f, "cafe")
	for _, line := range []string{"alert receiver ls", "alert receiver test all", "alert receiver rm all", "alert receiver add own http://127.0.0.1:9"} {
		shop.Denied("needs the role admin", line)
	}
	shop.Denied("rights for all of it", "alert mute --all")
	shop.Denied("no service, stack or node", "alert mute m1")
	cafe.Denied("no service, stack or node", "alert mute shop")
	shop.Do("alert mute --for 2d shop")
	own, other := shop.Do("alert ls"), cafe.Do("alert ls")
	if !strings.Contains(own, "muted") || other != "There are no alerts." {
		f.T.Errorf("shop sees:\n%s\ncafe sees:\n%s", own, other)
	}
	reader := tenant.Of(f, "m1", "reader")
	f.Do("m1", "access socket --role read --stack cafe "+reader.Socket)
	if own, other := shop.Try("status"), reader.Do("status"); own.Exit != 2 || !strings.Contains(own.Out, "muted") || strings.Contains(other, "shop") {
		f.T.Errorf("shop sees:\n%s%s\ncafe sees:\n%s", own.Out, own.Err, other)
	}
	shop.Do("alert unmute shop")
	if r := cafe.Try("info"); strings.Contains(r.Out+r.Err, "receiver") {
		f.T.Errorf("cafe sees a receiver:\n%s%s", r.Out, r.Err)
	}
	log, err := os.ReadFile(filepath.Join(f.Root, "m1", "daemon.log"))
	if err != nil {
		f.T.Fatal(err)
	}
	shown := f.Do("m1", "alert receiver ls") + f.Do("m1", "alert ls --all --format json") + f.Do("m1", "access log") + string(log)
	if !strings.Contains(shown, "answers with 500") || strings.Contains(shown, "hunter2") {
		f.T.Errorf("an error is missing, or a URL is shown:\n%s", shown)
	}
}
