//go:build root

package build

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func TestTheUsualSyntaxNeedsNoDownload(t *testing.T) {
	r := newRig(t)
	build := func(syntax string) (string, error) {
		text := "# syntax=" + syntax + "\nFROM busybox\nRUN <<END\necho built-$((1+1))\nEND\n"
		return r.classic(Request{Body: pack(t, map[string]string{"Dockerfile": text})})
	}

	if out, err := build("docker/dockerfile:1"); err != nil || !strings.Contains(out, "built-2") {
		t.Errorf("%v\n%s", err, out)
	}

	var asked atomic.Bool
	registry := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Store(true)
		http.NotFound(w, r)
	}))
	defer registry.Close()

	if out, err := build(registry.Listener.Addr().String() + "/docker/dockerfile:1"); err == nil || !asked.Load() {
		t.Errorf("another frontend was not requested from its registry: %v\n%s", err, out)
	}
}
