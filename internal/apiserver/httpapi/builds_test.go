package httpapi

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	apibuild "github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/node/build"
)

// fakeBuilds is a builder whose builds fail with the exit code of a command.
type fakeBuilds struct {
	Builder
	asked   build.Request
	body    string
	version string
	pruned  build.PruneOptions
}

func (f *fakeBuilds) Build(_ context.Context, version, _ string, r build.Request, say build.Progress) error {
	raw, err := io.ReadAll(r.Body)
	r.Body = nil
	f.asked, f.body, f.version = r, string(raw), version
	if err != nil || r.Target == "refused" {
		return err
	}
	say(jsonstream.Message{Stream: "Step 1/1 : RUN false\n"})
	return &jsonstream.Error{Code: 3, Message: "no <good>"}
}

func (f *fakeBuilds) Prune(_ context.Context, opts build.PruneOptions) (apibuild.CachePruneReport, error) {
	f.pruned = opts
	return apibuild.CachePruneReport{CachesDeleted: []string{"a"}, SpaceReclaimed: 1}, nil
}

func (*fakeBuilds) DiskUsage(context.Context) (apibuild.DiskUsage, error) {
	return apibuild.DiskUsage{TotalCount: 1, TotalSize: 7, Items: []apibuild.CacheRecord{{ID: "a", Size: 7}}}, nil
}

// TestBuildOptions sends all options with docker's client. The error contains the exit code of the command.
func TestBuildOptions(t *testing.T) {
	b := &fakeBuilds{}
	_, c := serveBuilds(t, b)
	v := "v"
	opts := client.ImageBuildOptions{
		Tags: []string{"a:1", "b"}, Dockerfile: "D", Target: "t", NoCache: true, PullParent: true, SuppressOutput: true, NetworkMode: "host",
		ExtraHosts: []string{"h:1.2.3.4"}, ShmSize: 9, Memory: 5, CPUSetCPUs: "0", CgroupParent: "/p", BuildArgs: map[string]*string{"A": &v, "B": nil},
		Labels: map[string]string{"l": "m"}, CacheFrom: []string{"c"}, Ulimits: []*container.Ulimit{{Name: "nofile", Soft: 1, Hard: 2}}, SessionID: "s", RemoteContext: "r",
		AuthConfigs: map[string]registry.AuthConfig{"hub": {Username: "u"}}, Version: apibuild.BuilderBuildKit,
	}
	res, err := c.ImageBuild(t.Context(), strings.NewReader("tar"), opts)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	told, err := io.ReadAll(res.Body)
	want := `{"stream":"Step 1/1 : RUN false\n"}` + "\n" + `{"errorDetail":{"code":3,"message":"no <good>"},"error":"no <good>"}` + "\n"
	if err != nil || string(told) != want {
		t.Errorf("unexpected response %s, %v", told, err)
	}
	if diff := cmp.Diff(build.Request{
		Tags: opts.Tags, Dockerfile: "D", Target: "t", NoCache: true, Pull: true, Quiet: true, Network: "host", ExtraHosts: opts.ExtraHosts, ShmSize: 9,
		Limits: map[string]string{"memory": "5", "memswap": "", "cpushares": "", "cpuperiod": "", "cpuquota": "", "cpusetcpus": "0", "cpusetmems": "", "cgroup-parent": "/p"},
		Args:   opts.BuildArgs, Labels: opts.Labels, CacheFrom: opts.CacheFrom, Ulimits: opts.Ulimits, Session: "s", Remote: "r", Auth: opts.AuthConfigs,
		KeepContainers: true, // the client sends rm=0 unless Remove is set
	}, b.asked); diff != "" || b.body != "tar" || b.version != "2" {
		t.Errorf("version %s, body %q\n%s", b.version, b.body, diff)
	}

	for query, want := range map[string][2]bool{"": {}, "?rm=1": {}, "?rm=0": {true, false}, "?rm=0&forcerm=1": {false, true}} {
		srv, _ := serveBuilds(t, b)
		call(t, srv, "POST", "/build"+query, "")
		if got := [2]bool{b.asked.KeepContainers, b.asked.ForceRemove}; got != want {
			t.Errorf("%s: KeepContainers, ForceRemove = %v, which is not what the query asks for", query, got)
		}
	}
	for query, want := range map[string]int{"?buildargs=x": 400, "?labels=[1]": 400, "?shmsize=x": 400, "?squash=1": 501, "?securityopt=a": 501} {
		srv, _ := serveBuilds(t, b)
		if code, body, _ := call(t, srv, "POST", "/build"+query, ""); code != want {
			t.Errorf("%s: %d %s", query, code, body)
		}
	}
}

// slowReader reports progress before it has read the context, as BuildKit does.
type slowReader struct {
	*fakeBuilds
	got int64
}

func (b *slowReader) Build(_ context.Context, _, _ string, r build.Request, say build.Progress) error {
	for range 3 {
		if err := say(jsonstream.Message{Stream: "working\n"}); err != nil {
			return err
		}
	}
	var err error
	b.got, err = io.Copy(io.Discard, r.Body)
	return err
}

// TestContextAfterProgress: the builder gets the whole context, even if it reads it after the answer has
// begun.
func TestContextAfterProgress(t *testing.T) {
	b := &slowReader{fakeBuilds: &fakeBuilds{}}
	_, c := serveAll(t, &fakeEngine{}, &fakeImages{}, b)
	const size = 8 << 20
	res, err := c.ImageBuild(t.Context(), io.LimitReader(zeros{}, size), client.ImageBuildOptions{Version: apibuild.BuilderBuildKit})
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	told, err := io.ReadAll(res.Body)
	if err != nil || b.got != size || strings.Contains(string(told), "error") {
		t.Errorf("the builder read %d of %d bytes, %v; response: %s", b.got, size, err, told)
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

func TestBuildCacheIsPruned(t *testing.T) {
	b := &fakeBuilds{}
	srv, _ := serveBuilds(t, b)
	code, body, _ := call(t, srv, "POST", `/build/prune?all=1&keep-storage=5&filters={"type":{"regular":true},"inuse":{"false":true}}`, "")
	if code != 200 || !strings.Contains(body, `"CachesDeleted":["a"]`) {
		t.Errorf("%d %s", code, body)
	}
	if !b.pruned.All || b.pruned.ReservedSpace != 5 || !slices.Equal(b.pruned.Filter, []string{`type=="regular"`}) {
		t.Errorf("asked for %+v", b.pruned)
	}
	for filters, want := range map[string]string{
		`{"shared":["false"],"id":["a"]}`:      "private",
		`{"private":["0"]}`:                    "shared",
		`{"parent":["p"],"label!":["keep"]}`:   `parents~="p"`,
		`{"inuse":["1"],"unused-for":["24h"]}`: "inuse",
	} {
		b.pruned = build.PruneOptions{}
		code, body, _ := call(t, srv, "POST", "/build/prune?filters="+filters, "")
		if code != 200 || len(b.pruned.Filter) != 1 || !slices.Contains(strings.Split(b.pruned.Filter[0], ","), want) {
			t.Errorf("%s: %d %s, asked for %+v", filters, code, body, b.pruned)
		}
	}
	// `system prune --filter label=…` also prunes the cache, which has no labels.
	b.pruned = build.PruneOptions{}
	if code, body, _ := call(t, srv, "POST", `/build/prune?all=1&filters={"label":["keep"]}`, ""); code != 200 || b.pruned.All || strings.Contains(body, `["a"]`) {
		t.Errorf("%d %s, asked for %+v", code, body, b.pruned)
	}
	for path, old := range map[string]bool{"/v1.41/system/df?type=build-cache": true, "/system/df?type=build-cache": true, "/system/df?type=build-cache&verbose=1": false} {
		if code, body, _ := call(t, srv, "GET", path, ""); code != 200 || strings.Contains(body, `"BuilderSize":7`) != old {
			t.Errorf("%s: %d %s", path, code, body)
		}
	}
}

// kitServer receives the first bytes that a client sends to BuildKit.
type kitServer struct {
	*fakeBuilds
	heard chan string
}

func (k *kitServer) Serve(_ context.Context, conn net.Conn) error {
	defer conn.Close()
	first := make([]byte, len(preface)+len("SM\r\n\r\n"))
	_, err := io.ReadFull(conn, first)
	k.heard <- string(first)
	return err
}

// TestUpgradeToHTTP2: clients reach BuildKit with an upgrade, with an upgrade and an empty body, as Node.js
// sends it, and without an upgrade.
func TestUpgradeToHTTP2(t *testing.T) {
	const (
		upgrade = "POST /v1.41/grpc HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n"
		chunked = "Transfer-Encoding: chunked\r\n\r\n"
		first   = preface + "SM\r\n\r\n"
	)
	k := &kitServer{&fakeBuilds{}, make(chan string, 1)}
	srv, _ := serveAll(t, &fakeEngine{}, &fakeImages{}, k)
	for name, c := range map[string]struct{ asks, then string }{
		"upgrade":                             {upgrade + "\r\n", first},
		"body with the request":               {upgrade + chunked + "0\r\n\r\n", first},
		"body after the request":              {upgrade + chunked, "0\r\n\r\n" + first},
		"without an upgrade":                  {first, ""},
		"request, body and data in one write": {upgrade + chunked + "0\r\n\r\n" + first, ""},
	} {
		conn, err := net.Dial("tcp", srv.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		io.WriteString(conn, c.asks)
		if strings.HasPrefix(c.asks, "POST") {
			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
				t.Fatalf("%s: %+v, %v", name, resp, err)
			}
		}
		io.WriteString(conn, c.then)
		if heard := <-k.heard; heard != first {
			t.Errorf("%s: the builder received %q", name, heard)
		}
	}
}

// TestRefusedBuildLeavesTheConnection: if a build ends before its context is read, the client can send
// another request on the same connection.
func TestRefusedBuildLeavesTheConnection(t *testing.T) {
	for name, b := range map[string]Builder{"refused": refusing{}, "failed": refusing{say: true}} {
		srv, _ := serveAll(t, &fakeEngine{}, &fakeImages{}, b)
		conn, err := net.Dial("tcp", srv.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		in := bufio.NewReader(conn)
		for range 3 {
			io.WriteString(conn, "POST /v1.41/build HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\ntar\r\n0\r\n\r\n")
			resp, err := http.ReadResponse(in, nil)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			text, err := io.ReadAll(resp.Body)
			if err != nil || !strings.Contains(string(text), "no such network") {
				t.Fatalf("%s: %s, %v", name, text, err)
			}
		}
	}
}

// refusing is a builder that does not read the context.
type refusing struct {
	Builder
	say bool
}

func (f refusing) Build(_ context.Context, _, _ string, _ build.Request, say build.Progress) error {
	if f.say {
		if err := say(jsonstream.Message{Stream: "Step 1/1 : FROM a\n"}); err != nil {
			return err
		}
	}
	return errors.New("no such network")
}
