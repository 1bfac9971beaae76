package hosts

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// apiClient sends requests to one manager, on one connection as long as that stays open.
type apiClient struct {
	t          *testing.T
	http       *http.Client
	url, token string
}

// networkClient returns a client of a manager's port, once that is open. Without a token it is anonymous.
func (f *fleet) networkClient(machine, token string) *apiClient {
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	f.t.Cleanup(transport.CloseIdleConnections)
	jar, _ := cookiejar.New(nil)
	c := &apiClient{f.t, &http.Client{Transport: transport, Jar: jar, Timeout: cmdTimeout}, "https://" + f.ip(machine) + ":2376", token}
	f.eventually("the port of "+machine+" accepts the client", func() string {
		resp, err := c.send("GET", "/_ping", "")
		if err != nil {
			return err.Error()
		}
		if resp.Body.Close(); token != "" && resp.StatusCode != http.StatusOK {
			return resp.Status
		}
		return ""
	})
	return c
}

func (f *fleet) socketClient(path string) *apiClient {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}}
	f.t.Cleanup(transport.CloseIdleConnections)
	return &apiClient{t: f.t, http: &http.Client{Transport: transport, Timeout: cmdTimeout}, url: "http://skep"}
}

func (c *apiClient) send(method, path, body string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(c.t.Context(), method, c.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	if c.token != "" {
		r.Header.Set("Authorization", "Bearer "+c.token)
	}
	return c.http.Do(r)
}

// expect sends a request that must be answered with a status, and returns the body.
func (c *apiClient) expect(status int, method, path, body string) string {
	c.t.Helper()
	resp, err := c.send(method, path, body)
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		c.t.Fatalf("%s %s: %s, want %d: %.300s, %v", method, path, resp.Status, status, text, err)
	}
	return string(text)
}

func TestAccessUpdatesAndAuditLog(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "m2")
	f.swarm([]string{"m1", "m2"}, nil)
	f.do("m1", "access enable")
	t.Run("new rights hold at once", func(t *testing.T) { updatesOfRights(f.in(t)) })
	t.Run("commands", func(t *testing.T) { accessCommands(f.in(t)) })
	t.Run("a flood erases no records", func(t *testing.T) { floodOfRequests(f.in(t)) })
}

func accessCommands(f *fleet) {
	f.env = []string{"DOCKER_CONFIG=" + f.t.TempDir()}
	f.refused(1, "--stack: the name is empty", "m1", "access create all --role operate --stack=")
	f.says(f.ip("m1")+":2376", "m1", "access create kim --role operate --host-path /run/lock --host "+f.ip("m1"))
	f.do("m1", "access create lee --role operate --host "+f.ip("m1"))
	if r := f.exec(f.env, skepBin(), "--context", "lee", "config", "create", "lees", f.file("x")); r.exit != 0 {
		f.t.Fatalf("%+v", r)
	}
	withConfig := createQuiet + "--name takes --replicas 0 --config lees --mount type=bind,src=/run/lock,dst=/l skep/whoami"
	f.refused(1, "was written by lee", "m1", withConfig)
	f.do("m1", "access update lee --host-path-add /run/lock")
	f.do("m1", withConfig)
	f.do("m1", "service rm takes")
	f.do("m1", "access rm lee")
	f.do("m1", "access create lee --no-context --role operate --host-path /run/lock")
	f.refused(1, "was written by lee", "m1", withConfig)
	f.do("m1", "access rm lee")
	create := strings.Fields("--context kim " + createQuiet + "--name kims --replicas 0 --mount type=bind,src=/run/lock,dst=/l skep/whoami")
	if r := f.exec(f.env, skepBin(), create...); r.exit != 0 {
		f.t.Fatalf("%+v", r)
	}
	f.refused(1, "typo", "m1", "access rm typo kim")
	if out := f.try("m1", "doctor").out; !strings.Contains(out, "kims") {
		f.t.Errorf("doctor does not name the service of a client that is gone:\n%s", out)
	}
	f.do("m1", "service rm kims")
}

// stream opens a stream. The channel is closed when it ends.
func (c *apiClient) stream(path string) <-chan struct{} {
	c.t.Helper()
	resp, err := c.send("GET", path, "")
	if err != nil || resp.StatusCode != http.StatusOK {
		c.t.Fatalf("%s: %v, %v", path, resp, err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer resp.Body.Close()
		io.Copy(io.Discard, resp.Body)
	}()
	return ended
}

func updatesOfRights(f *fleet) {
	for _, stack := range []string{"shop", "bank"} {
		f.do("m1", "service create -d -q --no-resolve-image --replicas 0 --name "+stack+"site --label com.docker.stack.namespace="+stack+" busybox:1")
	}
	const rights = " --role read --stack shop --host-name shop.example.test"
	token := f.do("m2", "access create team --no-context -q"+rights)
	socket := filepath.Join(f.root, "m2", "team.sock")
	f.do("m2", "access socket "+socket+rights)
	file, _ := os.Stat(socket)
	browser := f.networkClient("m1", "")
	signIn, err := http.NewRequest("POST", browser.url+"/ui/sign-in", strings.NewReader(url.Values{"token": {token}}.Encode()))
	if err != nil {
		f.t.Fatal(err)
	}
	signIn.Header = http.Header{"Origin": {browser.url}, "Content-Type": {"application/x-www-form-urlencoded"}}
	resp, err := browser.http.Do(signIn)
	if err != nil {
		f.t.Fatal(err)
	}
	resp.Body.Close()
	sees := func(c *apiClient, path, own, other string) {
		f.t.Helper()
		if got := c.expect(200, "GET", path, ""); !strings.Contains(got, own) || strings.Contains(got, other) {
			f.t.Errorf("%s: want %s without %s:\n%.3000s", path, own, other, got)
		}
	}
	sees(browser, "/ui/services", "shopsite", "banksite")
	for name, c := range map[string]*apiClient{"team": f.networkClient("m1", token), socket: f.socketClient(socket)} {
		update := "access update " + name
		sees(c, "/services", "shopsite", "banksite")
		c.expect(403, "DELETE", "/configs/none", "")
		ended := c.stream("/events")
		f.refused(1, "add --whole-swarm", "m2", update+" --stack-rm shop")
		f.refused(1, "add --any-host-name", "m2", update+" --host-name-rm shop.example.test")
		f.refused(1, "not found", "m2", update+"2 --role logs")
		got := f.do("m2", update+" --role operate --stack-rm shop --stack-add bank --label-add a=b --host-path-add /srv --host-name-add *.bank.test")
		if want := name + " has the role operate for stack bank, a=b\nHost names: shop.example.test, *.bank.test\nHost paths: /srv\nDevices: none"; got != want {
			f.t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		f.eventually("the stream with the old rights has ended", func() string {
			select {
			case <-ended:
				return ""
			default:
				return "it goes on"
			}
		})
		sees(c, "/services", "banksite", "shopsite")
		c.expect(404, "DELETE", "/configs/none", "")
		c.expect(403, "POST", "/skep/access/update", `{"Name":"team","Role":"admin"}`)
	}
	sees(browser, "/ui/services", "banksite", "shopsite")
	if now, err := os.Stat(socket); err != nil || !os.SameFile(file, now) {
		f.t.Errorf("the socket was replaced: %v", err)
	}
	if list := f.do("m2", "access ls"); strings.Count(list, "shop.example.test, *.bank.test") != 2 {
		f.t.Error(list)
	}
	f.do("m1", "access update team --whole-swarm --any-host-name")
	sees(browser, "/ui/services", "shopsite", "no_such_service")
	f.eventually("the audit log has the change", func() string {
		if log := f.do("m1", "access log"); !strings.Contains(log, "(team --whole-swarm --any-host-name): 200") {
			return log
		}
		return ""
	})
}

func floodOfRequests(f *fleet) {
	token := f.do("m1", "access create flood --no-context -q --role operate --stack flood")
	socket := filepath.Join(f.root, "m2", "flood.sock")
	f.do("m2", "access socket --role operate "+socket)
	flood, anonymous, local := f.networkClient("m1", token), f.networkClient("m2", ""), f.socketClient(socket)
	flood.expect(201, "POST", "/configs/create", `{"Name":"flood_first","Data":"eA=="}`)
	local.expect(201, "POST", "/volumes/create", `{"Name":"own"}`)
	has := func(what string, lines ...string) {
		f.eventually(what, func() string {
			log := f.do("m1", "access log")
			for _, want := range append(lines, "POST /skep/access/create (flood --role operate --stack flood): 201", "(flood_first): 201", "(own): 201") {
				if !strings.Contains(log, want) {
					return fmt.Sprintf("%q is not in %d lines:\n%.2000s", want, strings.Count(log, "\n"), log)
				}
			}
			return ""
		})
	}
	for range 10_500 {
		flood.expect(404, "POST", "/containers/nope/start", "")
	}
	anonymous.expect(401, "POST", "/containers/nope/start", "")
	has("the failures are folded", "POST /containers/nope/start: 404 [", ": 401")
	if n := strings.Count(f.do("m1", "access log"), "/nope/start: 404"); n > 3 {
		f.t.Errorf("the same failure has %d records", n)
	}
	for range 10_500 {
		local.expect(200, "POST", "/containers/prune", "")
	}
	has("the oldest records of the flood are dropped", socket+": the log is full", "/nope/start: 404 [", ": 401")
}
