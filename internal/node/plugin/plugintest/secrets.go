package plugintest

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// Secrets is a secret provider plugin. It returns secrets by name, and an error for unknown names.
type Secrets struct {
	Socket string

	mu     sync.Mutex
	values map[string]string
	once   bool
	asked  []map[string]any
}

// NewSecrets starts a Secrets plugin with its socket in dir. It stops when the test ends.
func NewSecrets(t testing.TB, dir, name string) *Secrets {
	t.Helper()
	s := &Secrets{Socket: filepath.Join(dir, name+".sock"), values: map[string]string{}}
	serve(t, s.Socket, s)
	return s
}

// serve serves h on a socket until the test ends.
func serve(t testing.TB, socket string, h http.Handler) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(socket), 0o755); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
}

// Set sets the value of a secret. once sets DoNotReuse in the responses for all secrets.
func (s *Secrets) Set(name, value string, once bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.values[name], s.once = value, once
}

// Asked returns the requests since the last call.
func (s *Secrets) Asked() (all []map[string]any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all, s.asked = s.asked, nil
	return all
}

func (s *Secrets) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var answer map[string]any
	switch strings.TrimPrefix(r.URL.Path, "/") {
	case "Plugin.Activate":
		answer = map[string]any{"Implements": []string{"secretprovider"}}
	case "SecretProvider.GetSecret":
		var req map[string]any
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		s.asked = append(s.asked, req)
		value, ok := s.values[fmt.Sprint(req["SecretName"])]
		if answer = map[string]any{"Value": []byte(value), "DoNotReuse": s.once}; !ok {
			answer = map[string]any{"Err": fmt.Sprintf("%v may not have it", req["ServiceName"])}
		}
	default:
		http.NotFound(w, r)
		return
	}
	_ = json.NewEncoder(w).Encode(answer)
}
