package hosts

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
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

func TestClientsWithLimitedRights(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "m2")
	f.swarm([]string{"m1", "m2"}, nil)
	f.do("m1", "access enable")
	t.Run("a flood erases no records", func(t *testing.T) { floodOfRequests(f.in(t)) })
}

func floodOfRequests(f *fleet) {
	token := f.do("m1", "access create flood --no-context -q --role operate --stack flood")
	socket := filepath.Join(f.root, "m1", "flood.sock")
	f.do("m1", "access socket --role operate "+socket)
	flood, anonymous, local := f.networkClient("m2", token), f.networkClient("m1", ""), f.socketClient(socket)
	flood.expect(201, "POST", "/configs/create", `{"Name":"flood_first","Data":"eA=="}`)
	local.expect(201, "POST", "/volumes/create", `{"Name":"own"}`)
	has := func(what string, lines ...string) {
		f.eventually(what, func() string {
			log := f.do("m1", "access log")
			for _, want := range append(lines, "POST /skep/access/create (flood): 201", "(flood_first): 201", "(own): 201") {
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
	has("the failures are folded", "POST /containers/nope/start: 404 [10499 more like this since ", ": 401")
	for range 10_500 {
		local.expect(200, "POST", "/containers/prune", "")
	}
	has("the oldest records of the flood are dropped", socket+": the log is full", "[10499 more like this since ", ": 401")
}
