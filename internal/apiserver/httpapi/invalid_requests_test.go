package httpapi

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/filters"
)

// filled returns a pattern with values for its ids and names.
func filled(pattern string) (method, path string) {
	method, path, _ = strings.Cut(pattern, " ")
	return method, strings.NewReplacer("{id}", "box", "{name}", "box", "{name...}", "box", "{checkpoint}", "c").Replace(path)
}

// bodyRoutes returns all routes with a JSON body.
func bodyRoutes(s *Server) (all []route) {
	for _, rt := range s.routes() {
		if rt.maxJSON > 0 {
			all = append(all, rt)
		}
	}
	return all
}

// do sends a request and returns the status and the error message.
func do(t *testing.T, srv *httptest.Server, method, path, contentType string, body io.Reader) (int, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, srv.URL+path, body)
	if err != nil {
		t.Fatal(err)
	}
	if contentType != "" {
		req.Header.Set("Content-Type", contentType)
	}
	resp, err := srv.Client().Do(req)
	if err != nil {
		t.Fatalf("%s %s: %v", method, path, err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	var e struct{ Message string }
	if err := json.Unmarshal(raw, &e); err != nil && resp.StatusCode >= 400 {
		t.Errorf("%s %s: %d without a JSON error: %.100s", method, path, resp.StatusCode, raw)
	}
	return resp.StatusCode, e.Message
}

// TestBadBodies sends invalid bodies to each route. All answers are 400 with a message, and nothing reaches
// the swarm.
func TestBadBodies(t *testing.T) {
	sw := &fakeSwarm{}
	srv, _ := serveSwarm(t, sw, &fakeNetworks{})
	routes := bodyRoutes(&Server{Member: sw, Log: nil})
	if len(routes) < 18 {
		t.Fatal(routes)
	}
	for _, rt := range routes {
		method, path := filled(rt.pattern)
		for _, c := range []struct{ name, contentType, body, want string }{
			{"malformed", "application/json", `{"Name":`, "invalid JSON: unexpected EOF"},
			{"garbage", "application/json", "\x00\xff<xml>", "invalid JSON: invalid character"},
			{"wrong type", "application/json", `[1,2]`, "invalid JSON: json: cannot unmarshal array"},
			{"null", "application/json", ` null `, "invalid JSON: the request body is null"},
			{"two values", "application/json", `{} {}`, "unexpected content after JSON"},
			{"a stray bracket", "application/json", `{}}`, "unexpected content after JSON"},
			{"trailing garbage", "application/json", `{}xyz`, "unexpected content after JSON"},
			{"deep", "application/json", strings.Repeat(`{"a":`, 100_000), "invalid JSON: "},
			{"deep list", "application/json", strings.Repeat(`[`, 1_000_000), "invalid JSON: "},
			{"text", "text/plain", `{}`, "unsupported Content-Type header (text/plain): must be 'application/json'"},
			{"form", "application/x-www-form-urlencoded", `{}`, "unsupported Content-Type header"},
			{"no type", "", `{}`, "unsupported Content-Type header (): must be 'application/json'"},
			{"broken type", "application/json;;=", `{}`, "unsupported Content-Type header"},
		} {
			if strings.HasPrefix(path, "/plugins/") { // their bodies are lists
				c.body = strings.NewReplacer("{}", "[]", "[1,2]", "[[]]").Replace(c.body)
			}
			code, msg := do(t, srv, method, path, c.contentType, strings.NewReader(c.body))
			if code != 400 || !strings.Contains(msg, c.want) {
				t.Errorf("%s %s: %d %.300q, want 400 %q", path, c.name, code, msg, c.want)
			}
		}
		if path == "/volumes/create" || path == "/commit" || strings.HasPrefix(path, "/exec/") {
			continue // the body is optional
		}
		if code, msg := do(t, srv, method, path, "application/json", nil); code != 400 || msg != "invalid JSON: got EOF while reading request body" {
			t.Errorf("%s without a body: %d %q", path, code, msg)
		}
	}
	if len(sw.calls) != 0 {
		t.Errorf("reached the swarm: %v", sw.calls)
	}
}

// endless is a JSON string without an end.
type endless struct{ sent int }

func (e *endless) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = 'x'
	}
	if e.sent == 0 {
		copy(p, `{"Name":"`)
	}
	e.sent += len(p)
	if e.sent > 1<<30 {
		return 0, io.EOF
	}
	return len(p), nil
}

// TestHugeBodies sends endless bodies. The server must stop reading at the limit of the route.
func TestHugeBodies(t *testing.T) {
	srv, _ := serveSwarm(t, &fakeSwarm{}, &fakeNetworks{})
	for _, rt := range bodyRoutes(&Server{}) {
		method, path := filled(rt.pattern)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		body := &endless{}
		req := httptest.NewRequestWithContext(t.Context(), method, path, body)
		req.Header.Set("Content-Type", "application/json")
		rec := httptest.NewRecorder()
		srv.Config.Handler.ServeHTTP(rec, req)
		runtime.ReadMemStats(&after)
		if rec.Code != 400 || !strings.Contains(rec.Body.String(), fmt.Sprintf("request body is larger than %d bytes", rt.maxJSON)) {
			t.Errorf("%s: %d %.200s", path, rec.Code, rec.Body)
		}
		if int64(body.sent) > 2*rt.maxJSON+maxIgnored || after.TotalAlloc-before.TotalAlloc > 16*huge {
			t.Errorf("%s: %d bytes were read, %d allocated", path, body.sent, after.TotalAlloc-before.TotalAlloc)
		}
	}
}

// TestBadPaths requests unknown versions and routes, and sends invalid queries.
func TestBadPaths(t *testing.T) {
	srv, _ := serveSwarm(t, &fakeSwarm{}, &fakeNetworks{})
	long := strings.Repeat("x", 100_000)
	for _, c := range []struct {
		method, path string
		code         int
		want         string
	}{
		{"GET", "/v1.23/version", 400, "client version 1.23 is too old. Minimum supported API version is 1.24"},
		{"GET", "/v0/version", 400, "client version 0 is too old"},
		{"GET", "/v1.99/version", 400, "client version 1.99 is too new. Maximum supported API version is " + MaxAPIVersion},
		{"GET", "/v99999999999999999999.1/version", 400, "is too new"},
		{"GET", "/v1.41.2/version", 404, "page not found"},
		{"GET", "/vx/version", 404, "page not found"},
		{"GET", "/v1.41/", 404, "page not found"},
		{"GET", "/nothing", 404, "page not found"},
		{"PATCH", "/services", 404, "page not found"},
		{"GET", "/services/create/x", 404, "page not found"},
		{"GET", "/services?filters=x", 400, "invalid filter: invalid character"},
		{"GET", "/services?filters=[]", 400, "invalid filter: json: cannot unmarshal array"},
		{"GET", "/services?filters=" + `{"nope":["a"]}`, 400, "nvalid filter 'nope'"},
		{"GET", "/tasks?filters=" + `{"a":{"b":1}}`, 400, "invalid filter: "},
		{"POST", "/services/web/update", 400, "invalid service version ''"},
		{"POST", "/services/web/update?version=-1", 400, "invalid service version '-1'"},
		{"POST", "/services/web/update?version=x", 400, "invalid service version 'x'"},
		{"POST", "/services/web/update?version=99999999999999999999", 400, "value out of range"},
		{"POST", "/services/web/update?version=1e3", 400, "invalid service version '1e3'"},
		{"POST", "/services/web/update?version=2&registryAuthFrom=x", 400, `unsupported registryAuthFrom value: "x"`},
		{"POST", "/services/web/update?version=2&rollback=x", 400, "unrecognized rollback option x"},
		{"POST", "/nodes/n/update?version=x", 400, "invalid node version 'x'"},
		{"POST", "/swarm/update?version=", 400, "invalid swarm version ''"},
		{"GET", "/containers/json?limit=x", 400, "invalid value for limit"},
		{"POST", "/containers/box/stop?t=x", 400, "invalid value for t"},
		{"POST", "/containers/box/resize?h=-1&w=2", 400, `invalid resize height "-1"`},
		{"POST", "/containers/box/resize?h=1&w=99999999999", 400, `invalid resize width "99999999999"`},
		{"POST", "/containers/box/wait?condition=x", 400, `invalid condition: "x"`},
		{"GET", "/containers/box/logs", 400, "you must choose at least one stream"},
		{"GET", "/containers/box/logs?stdout=1&since=x", 400, `invalid value for "since": "x"`},
		{"GET", "/services/web/logs?stdout=1&until=1.-5", 400, `invalid value for "until"`},
		{"GET", "/system/df?type=x", 400, "unknown object type: x"},
		{"GET", "/networks/" + long, 400, "the path is 100010 bytes long, more than 4096"},
		{"GET", "/services?filters=" + long, 400, "invalid filter: "},
		{"POST", "/services/" + strings.Repeat("y", 4000) + "/update?version=" + long[:5000], 400, "bytes left out"},
	} {
		var body io.Reader
		if c.method == "POST" {
			body = strings.NewReader("{}")
		}
		code, msg := do(t, srv, c.method, strings.NewReplacer(`"`, "%22", "{", "%7B", "}", "%7D").Replace(c.path), "application/json", body)
		if code != c.code || !strings.Contains(msg, c.want) || len(msg) > 2*maxMessage {
			t.Errorf("%s %.100s: %d %.300q, want %d %q", c.method, c.path, code, msg, c.code, c.want)
		}
	}
}

// TestPanicEndsOnlyItsRequest: the client gets an error, and the next request works.
func TestPanicEndsOnlyItsRequest(t *testing.T) {
	srv, _ := serve(t, &fakeEngine{}, &fakeImages{}) // its Pause panics
	code, msg := do(t, srv, "POST", "/containers/box/pause", "", nil)
	if code != 500 || !strings.Contains(msg, "POST /containers/box/pause failed because of a bug in the daemon") {
		t.Errorf("%d %q", code, msg)
	}
	if code, _ := do(t, srv, "GET", "/_ping", "", nil); code != 200 {
		t.Errorf("afterwards: %d", code)
	}
}

// FuzzQuery fuzzes the parsers of queries and of the registry's header.
func FuzzQuery(f *testing.F) {
	for _, s := range []string{"1", "-1", "1.5", "99999999999999999999", "2020-01-01", "linux/amd64/v8", `{"os":"linux"}`, "1h", "9223372036854775807.999999999", "\x00", `{"a":["b"]}`, "eyJhIjoiYiJ9"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		q := map[string][]string{"v": {s}, "platform": {s}, "filters": {s}, "since": {s}, "until": {s}, "tail": {s}, "stdout": {s}}
		intParam(q, "v")
		boolParam(q, "v")
		platformParam(q)
		if opts, err := logsOptions(q); err == nil && opts.Tail < -1 {
			t.Errorf("tail %d", opts.Tail)
		}
		if got, err := filterParam(q); err == nil {
			filters.Check(got, filters.Keys{"a"})
			boolFilter(got, "a", true)
		}
		r := httptest.NewRequest("GET", "/", nil)
		r.Header.Set("X-Registry-Auth", s)
		authHeader(r)
		if out := elideMiddle(s); len(out) > 2*maxMessage {
			t.Errorf("%d bytes", len(out))
		}
		r = httptest.NewRequest("GET", "/", nil)
		r.URL.Path = "/v" + s
		withVersion(r)
	})
}
