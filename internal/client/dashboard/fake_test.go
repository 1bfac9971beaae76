package dashboard

import (
	"cmp"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
)

// daemon is a manager that answers with fixed texts, by path, and records what changes it.
type daemon struct {
	mu      sync.Mutex
	answers map[string]string
	changes []string // method, path and body
	events  chan string
	sizes   chan string // if it is set, requests for the sizes of volumes wait for their answers on it
}

// setWeb replaces a part of the service web.
func (d *daemon) setWeb(old, new string) {
	changed := strings.Replace(web, old, new, 1)
	d.set("/services", "["+changed+"]")
	d.set("/services/s1", changed)
}

// swarmOfTwo has a service that lacks a task.
func swarmOfTwo() *daemon {
	return &daemon{events: make(chan string), answers: map[string]string{
		"/info":  `{"Name":"manager1","Swarm":{"NodeID":"n1","NodeAddr":"192.0.2.1","ControlAvailable":true,"LocalNodeState":"active","Cluster":{"ID":"c1"}}}`,
		"/swarm": `{"ID":"c1","JoinTokens":{"Worker":"SWMTKN-w","Manager":"SWMTKN-m"}}`,
		"/nodes": `[{"ID":"n1","Description":{"Hostname":"manager1"},"Spec":{"Role":"manager","Availability":"active"},"Status":{"State":"ready"},"ManagerStatus":{"Leader":true,"Reachability":"reachable","Addr":"192.0.2.1:2377"}},
			{"ID":"n2","Description":{"Hostname":"worker1"},"Spec":{"Role":"worker","Availability":"active"},"Status":{"State":"down","Message":"heartbeat failure"}}]`,
		"/services":    "[" + web + "]",
		"/services/s1": web,
		"/tasks": `[{"ID":"t1","ServiceID":"s1","NodeID":"n1","Slot":1,"DesiredState":"running","Status":{"State":"running","Timestamp":"2026-01-01T00:00:00Z","ContainerStatus":{"ContainerID":"c1"}},"Spec":{"ContainerSpec":{"Image":"nginx:1"}}},
			{"ID":"t2","ServiceID":"s1","Slot":2,"DesiredState":"running","Status":{"State":"pending","Err":"no suitable node (<b>rack</b> is full)"},"Spec":{"ContainerSpec":{"Image":"nginx:1"}}}]`,
		"/networks":     `[{"Id":"w1","Name":"front","Driver":"overlay","Scope":"swarm"}]`,
		"/secrets":      `[{"ID":"x1","Spec":{"Name":"key"}}]`,
		"/configs":      `[{"ID":"f1","Spec":{"Name":"rates","Data":"aHVudGVyMg=="}}]`, // hunter2
		"/skep/gateway": `{"CountsRequests":true}`, "/skep/access": "{}", "/skep/access/log": "",
		"/skep/backups": "[]", "/skep/backup-targets": "[]", "/skep/transfers": "[]", "/skep/alerts": "{}", "/skep/alert-receivers": "[]",
		"/skep/volumes": "[]", "/skep/access/self": `{"Role":"admin"}`,
		pathProblemList: `[{"Kind":"node","NodeID":"n2","Severity":"error","Title":"Node worker1 is down","Reason":"heartbeat failure"},
			{"Kind":"replicas","ServiceID":"s1","Stack":"shop","Severity":"error","Title":"Service shop_web lacks replicas","Reason":"no suitable node (<b>rack</b> is full)"}]`,
		pathRevisions: "{}", pathFollows: "[]", pathSeals: "[]", "/skep/stacks/shop/values": "{}", "/skep/stacks/blog/values": "{}",
		"/doctor": `[{"About":"clock","Level":"warning","Text":"no time server","Do":"install chrony"}]`,
	}}
}

const web = `{"ID":"s1","Version":{"Index":7},"Spec":{"Name":"shop_web","Labels":{"com.docker.stack.namespace":"shop"},
	"TaskTemplate":{"ContainerSpec":{"Image":"nginx:1","Env":["COLOUR=green","DB_PASSWORD=hunter2"]}},"Mode":{"Replicated":{"Replicas":2}}},
	"Endpoint":{"Ports":[{"Protocol":"tcp","TargetPort":80,"PublishedPort":8080,"PublishMode":"ingress"}]},"ServiceStatus":{"RunningTasks":1,"DesiredTasks":2}}`

const pathProblemList, pathRevisions = "/skep/problems", "/skep/stacks/shop/revisions"

const unknownRoute = `{"message":"page not found"}`

func (d *daemon) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, path, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v"), "/")
	path = "/" + path
	w.Header().Set("Api-Version", "1.52")
	w.Header().Set("Content-Type", "application/json")
	if path == "/events" {
		w.(http.Flusher).Flush()
		for {
			select {
			case e := <-d.events:
				io.WriteString(w, e+"\n")
				w.(http.Flusher).Flush()
			case <-r.Context().Done():
				return
			}
		}
	}
	if d.sizes != nil && path == "/skep/volumes" && r.FormValue("size") != "" {
		select {
		case answer := <-d.sizes:
			io.WriteString(w, answer)
		case <-r.Context().Done():
		}
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if strings.HasSuffix(path, "/dry-run") {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		body, _ := io.ReadAll(r.Body)
		d.changes = append(d.changes, r.Method+" "+path+" "+string(body)+r.URL.Query().Get("name"))
		if d.answers[r.Method+" "+path] == unknownRoute {
			w.WriteHeader(http.StatusNotFound)
		}
		io.WriteString(w, cmp.Or(d.answers[r.Method+" "+path], "{}"))
		return
	}
	answer, known := d.answers[path]
	if !known {
		w.WriteHeader(http.StatusNotFound)
		answer = unknownRoute
	}
	io.WriteString(w, answer)
}

func (d *daemon) set(path, answer string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.answers[path] = answer
}

func (d *daemon) changed() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return append([]string{}, d.changes...)
}

// browser requests pages of a handler, with the cookies that it got.
type browser struct {
	t testing.TB
	*http.Client
	url   string
	renew func() // forgets the lists that the handler has read
}

func open(t testing.TB, d *daemon) *browser {
	t.Helper()
	api := httptest.NewServer(d)
	t.Cleanup(api.Close)
	c, err := client.New(client.WithHost("tcp://"+api.Listener.Addr().String()), client.WithAPIVersion("1.52"))
	if err != nil {
		t.Fatal(err)
	}
	h := New(Config{
		Authenticate: func(*http.Request) (Session, error) { return Session{API: c}, nil },
		Compose:      reader.Read, Log: slog.New(slog.DiscardHandler),
	})
	b := browse(t, h)
	b.renew = func() { h.source(c).renew() }
	return b
}

func browse(t testing.TB, h http.Handler) *browser {
	t.Helper()
	page := httptest.NewServer(h)
	t.Cleanup(func() {
		page.CloseClientConnections()
		page.Close()
	})
	c := page.Client()
	c.Jar = jar{}
	c.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &browser{t: t, Client: c, url: page.URL}
}

// jar keeps the cookies of one host.
type jar map[string]*http.Cookie

func (j jar) SetCookies(_ *url.URL, all []*http.Cookie) {
	for _, c := range all {
		j[c.Name] = c
	}
}

func (j jar) Cookies(*url.URL) (all []*http.Cookie) {
	for _, c := range j {
		all = append(all, c)
	}
	return all
}

// get returns the status and the text of a page.
func (b *browser) get(path string) (int, string) {
	b.t.Helper()
	r, err := b.Get(b.url + path)
	return b.read(r, err)
}

func (b *browser) read(r *http.Response, err error) (int, string) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return r.StatusCode, string(text)
}

// send sends a form as a script of the page does.
func (b *browser) send(path string, form url.Values) (int, string) {
	b.t.Helper()
	if c := b.Jar.(jar)[cookieToken]; c != nil && !form.Has(fieldToken) {
		form.Set(fieldToken, c.Value)
	}
	req, err := http.NewRequest(http.MethodPost, b.url+path, strings.NewReader(form.Encode()))
	if err != nil {
		b.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.Header.Set("Origin", b.url)
	req.Header.Set(headerPart, "1")
	return b.read(b.Do(req))
}

// await loads a page until it has a text that is read in the background.
func (b *browser) await(path, text string) (page string) {
	b.t.Helper()
	for tries := 0; !strings.Contains(page, text); tries++ {
		if tries == 10000 {
			b.t.Fatalf("no %q in\n%s", text, page)
		}
		_, page = b.get(path)
	}
	return page
}

// confirm sends a form, and agrees to the plan. It returns the plan and the answer.
func (b *browser) confirm(path string, form url.Values) (plan, answer string) {
	b.t.Helper()
	_, plan = b.send(path, form)
	found := stamp.FindStringSubmatch(plan)
	if found == nil {
		b.t.Fatalf("no button in\n%s", plan)
	}
	form.Set("apply", found[1])
	_, answer = b.send(path, form)
	return plan, answer
}

// spec returns the service that a change has sent.
func spec(t *testing.T, change string) (s struct {
	TaskTemplate struct {
		ContainerSpec struct {
			Image string
			Env   []string
		}
	}
	Mode struct{ Replicated struct{ Replicas int } }
}) {
	t.Helper()
	_, body, _ := strings.Cut(change, "{")
	if err := json.Unmarshal([]byte("{"+body), &s); err != nil {
		t.Fatalf("%s: %v", change, err)
	}
	return s
}
