//go:build root

package image

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"
)

// TestRegistryErrorMessageIsShown checks that a registry's error message reaches the user, even for a HEAD
// request, whose response has no body.
func TestRegistryErrorMessageIsShown(t *testing.T) {
	s := newStore(t)
	at := serveAt(t, func(w http.ResponseWriter, r *http.Request) {
		code, why := http.StatusNotFound, ""
		switch {
		case strings.Contains(r.URL.Path, "/policy/"):
			code, why = http.StatusPreconditionFailed, "3 vulnerabilities"
		case r.Method == http.MethodPost:
			code, why = http.StatusForbidden, "quota exceeded"
		}
		w.WriteHeader(code)
		if why != "" {
			io.WriteString(w, `{"errors":[{"code":"DENIED","message":"`+why+`"}]}`)
		}
	})
	if err := s.Pull(t.Context(), at+"/policy/web:1", nil, &registry.AuthConfig{}, nil); err == nil || err.Error() != "error from registry: 3 vulnerabilities" {
		t.Errorf("pull: %v", err)
	}
	data, _ := dockerArchive(t, "one", at+"/web:1")
	load(t, s, data)
	if err := s.Push(t.Context(), at+"/web:1", nil, nil, nil); !errdefs.IsPermissionDenied(err) || err.Error() != "error from registry: quota exceeded" {
		t.Errorf("push: %v", err)
	}
	web, err := parseTarget("web:1")
	if err != nil {
		t.Fatal(err)
	}
	if err := errorOf("push", errors.New("no basic auth credentials"), web); !strings.HasPrefix(err.Error(), "push access denied for web,") {
		t.Errorf("push without credentials: %v", err)
	}
}
