package hosts

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/skep-dev/skep/internal/manager/alert/send"
)

// inbox is a web server that keeps the requests of receivers. Below /hangs it never answers, and below /fails with 500.
type inbox struct {
	f   *fleet
	url string

	mu       sync.Mutex
	requests map[string][]webhookCall // by the first part of the path
}

type webhookCall struct {
	send.Message
	header http.Header
	body   string
}

func (f *fleet) newInbox(machine string) *inbox {
	l, err := net.Listen("tcp", net.JoinHostPort(f.ownAddr(machine), "0"))
	if err != nil {
		f.t.Fatal(err)
	}
	in := &inbox{f: f, url: "http://" + l.Addr().String(), requests: map[string][]webhookCall{}}
	server := &http.Server{Handler: in}
	go server.Serve(l) // ends with Close
	f.t.Cleanup(func() { server.Close() })
	return in
}

func (in *inbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	name, _, _ := strings.Cut(r.URL.Path[1:], "/")
	call := webhookCall{header: r.Header, body: string(body)}
	_ = json.Unmarshal(body, &call.Message) // a heartbeat has none
	in.mu.Lock()
	in.requests[name] = append(in.requests[name], call)
	in.mu.Unlock()
	switch name {
	case "hangs":
		<-r.Context().Done()
	case "fails":
		w.WriteHeader(http.StatusInternalServerError)
	}
}

func (in *inbox) calls(receiver string) []webhookCall {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Clone(in.requests[receiver])
}

func (c webhookCall) String() string { return fmt.Sprint(c.Event, " ", c.Kind, " ", c.Name) }

// await returns the first message "EVENT KIND NAME" to a receiver.
func (in *inbox) await(receiver, what string) (found webhookCall) {
	in.f.t.Helper()
	in.f.eventually(receiver+" gets "+what, func() string {
		calls := in.calls(receiver)
		i := slices.IndexFunc(calls, func(c webhookCall) bool { return c.String() == what })
		if i < 0 {
			return fmt.Sprint("it has ", calls)
		}
		found = calls[i]
		return ""
	})
	return found
}

const (
	crashLine = "panic: <!channel> é"
	crashing  = " -d --no-resolve-image --restart-delay 1s --label com.docker.stack.namespace=shop busybox sh -c"
	crash     = "echo '" + crashLine + "'; exit 3"
)

// TestAlerts has a service crash, and then loses the leader and the quorum, with receivers that work, hang and fail.
func TestAlerts(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "m2", "m3")
	f.swarm([]string{"m1", "m2", "m3"}, nil)
	f.load("busybox", "m1")
	in := f.newInbox("m1")
	f.do("m2", "swarm update --alert-after 5s")
	f.says("No receiver is told", "m2", "alert ls")
	f.do("m2", "alert add --no-test hangs "+in.url+"/hangs")
	f.refused(1, "answers with 500", "m2", "alert add fails "+in.url+"/fails/hunter2")
	_, secret, _ := strings.Cut(strings.Split(f.do("m2", "alert add --logs all "+in.url+"/all/hunter2"), "\n")[0], "whsec_")
	f.do("m2", "alert add --stack shop shop "+in.url+"/shop")
	f.do("m2", "alert add --stack cafe cafe "+in.url+"/cafe")
	f.do("m2", "alert add --type slack --logs chat "+in.url+"/chat")
	f.do("m2", "alert add --type heartbeat --every 1s --no-test pulse "+in.url+"/pulse")

	f.do("m1", "service create --name shop_web --constraint node.hostname==m1"+crashing, crash)
	m := in.await("all", "firing replicas shop_web")
	key, _ := base64.StdEncoding.DecodeString(secret)
	mac := hmac.New(sha256.New, key)
	io.WriteString(mac, m.header.Get("Webhook-Id")+"."+m.header.Get("Webhook-Timestamp")+"."+m.body)
	if len(key) != 32 || m.header.Get("Webhook-Signature") != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
		t.Errorf("the signature is wrong: %q", m.header)
	}
	if !slices.Contains(m.Log, crashLine) || !strings.Contains(m.Reason, "exit (3)") || in.await("shop", m.String()).Log != nil {
		t.Errorf("the message is %s, or a receiver without --logs has got them", m.body)
	}
	f.eventually("the chat has the line as text", func() string {
		if !slices.ContainsFunc(in.calls("chat"), func(c webhookCall) bool { return strings.Contains(c.body, `\u0026lt;!channel\u0026gt; é`) }) {
			return "it has not"
		}
		return ""
	})
	f.warns("m3", true, "alerts do not reach receiver fails")
	limitsAlerts(f)
	f.do("m1", "alert rm fails")
	f.do("m1", "service update -d --args", "sleep 3600", "--stop-signal", "KILL", "shop_web")
	in.await("all", "resolved replicas shop_web")

	f.skep("machine", "kill", "m1")
	if m = in.await("all", "firing node m1"); len(m.Affected) != 1 || !strings.Contains(m.Affected[0], "shop_web") || !strings.Contains(m.Reason, "2 of 3") {
		t.Errorf("the message of the lost leader is %s", m.body)
	}
	beats := len(in.calls("pulse"))
	f.eventually("the new leader sends heartbeats", func() string { return strings.Repeat("none", max(0, beats+1-len(in.calls("pulse")))) })
	f.skep("machine", "kill", "m2")
	in.await("all", "firing no-leader m3")
	f.prints("m3", "alert ls", "Manager m3 finds no leader", "Manager m1 is down")
	f.skep("machine", "start", "m1", "m2")
	in.await("all", "resolved no-leader m3")
	in.await("all", "resolved node m1")
	if calls := in.calls("cafe"); len(calls) != 1 || calls[0].Event != send.Test {
		t.Errorf("the receiver of another stack has got %v", calls)
	}
}

// limitsAlerts checks the roles while shop_web crashes.
func limitsAlerts(f *fleet) {
	shop, cafe := f.tenant("m1", "shop"), f.tenant("m1", "cafe")
	f.do("m1", "access socket --role operate --stack shop "+shop.socket)
	f.do("m1", "access socket --role operate --stack cafe "+cafe.socket)
	for _, line := range []string{"alert receivers", "alert test all", "alert rm all", "alert add own http://127.0.0.1:9"} {
		shop.denied("needs the role admin", line)
	}
	shop.denied("rights for all of it", "alert mute --all")
	shop.denied("no service, stack or node", "alert mute m1")
	cafe.denied("no service, stack or node", "alert mute shop")
	shop.do("alert mute --for 2d shop")
	if own, other := shop.do("alert ls"), cafe.do("alert ls"); !strings.Contains(own, "muted") || other != "Nothing is wrong." {
		f.t.Errorf("shop sees:\n%s\ncafe sees:\n%s", own, other)
	}
	shop.do("alert unmute shop")
	if r := cafe.try("info"); strings.Contains(r.out+r.err, "receiver") {
		f.t.Errorf("cafe sees a receiver:\n%s%s", r.out, r.err)
	}
	shown := f.do("m1", "alert receivers") + f.do("m1", "alert ls --all --format json") + f.do("m1", "access log") +
		f.inside("m1", "cat "+filepath.Join(f.root, "m1", "daemon.log"))
	if !strings.Contains(shown, "answers with 500") || strings.Contains(shown, "hunter2") {
		f.t.Errorf("an error is missing, or a URL is shown:\n%s", shown)
	}
}

// TestAlertsByMailAndNtfy sends to Mailpit, which requires STARTTLS and a login, and to an ntfy that requires a login.
func TestAlertsByMailAndNtfy(t *testing.T) {
	t.Parallel()
	mailpit, ntfy := condaProgram(t, "mailpit"), condaProgram(t, "ntfy")
	f := newFleet(t, "m1")
	f.swarm([]string{"m1"}, nil)
	f.load("busybox", "m1")
	dir, ip := t.TempDir(), f.ip("m1")
	f.inside("m1", "cd "+dir+"; echo skep:p@ss >users; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mail "+
		"-addext subjectAltName=IP:"+ip+" -keyout key.pem -out cert.pem 2>&1")
	f.background("m1", fmt.Sprintf("%s --disable-version-check --smtp-disable-rdns -d %[2]s/mail.db -l %[3]s:8025 -s %[3]s:587 --smtp-require-starttls "+
		"--smtp-tls-cert %[2]s/cert.pem --smtp-tls-key %[2]s/key.pem --smtp-auth-file %[2]s/users", mailpit, dir, ip))
	env := "env NTFY_PASSWORD=word NTFY_AUTH_DEFAULT_ACCESS=read-only NTFY_AUTH_FILE=" + dir + "/ntfy.db " + ntfy
	f.background("m1", env+" serve --listen-http "+ip+":8080")
	serves := func(url string, words ...string) {
		t.Helper()
		f.eventually(url, func() string {
			out := f.inside("m1", "curl -sS --noproxy '*' '"+url+"' 2>&1; true")
			if slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(out, w) }) {
				return fmt.Sprintf("want %q in %s", words, out)
			}
			return ""
		})
	}
	// The server exits if another process sets its database up at the same time.
	serves("http://"+ip+":8080/v1/health", `"healthy":true`)
	f.inside("m1", env+" user add --role admin skep")

	const addMail = "alert add --logs --from skep@example.com --to ops@example.com "
	trusting := addMail + "--ca-cert " + dir + "/cert.pem "
	f.prints("m1", trusting+"mail smtp://skep:p%40ss@"+ip, "has taken the test")
	f.refused(1, "certificate signed by unknown authority", "m1", addMail+"wrong smtp://skep:p%40ss@"+ip)
	f.refused(1, "login: 535", "m1", trusting+"wrong smtp://skep:other@"+ip)
	f.prints("m1", "alert add --logs --type ntfy phone http://skep:word@"+ip+":8080/swarm", "has taken the test")
	f.refused(1, "403 Forbidden", "m1", "alert add --type ntfy wrong http://"+ip+":8080/swarm")
	f.do("m1", "alert rm wrong")

	f.do("m1", "swarm update --alert-after 2s")
	f.do("m1", "service create --name shop_web"+crashing, crash)
	mail, topic := "http://"+ip+":8025/api/v1/message/latest", "http://"+ip+":8080/swarm/json?poll=1"
	serves(mail, `"Subject":"[skep] Problem: Service shop_web lacks replicas"`, "exit (3)", `panic: \u003c!channel\u003e é`)
	serves(topic, `"title":"Problem: Service shop_web lacks replicas"`, `panic: \u003c!channel\u003e é`)
	f.do("m1", "service rm shop_web")
	serves(mail, "[skep] Resolved: Service shop_web", "shop_web has been removed")
	serves(topic, "Resolved: Service shop_web")
}
