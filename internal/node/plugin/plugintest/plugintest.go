// Package plugintest provides volume, IPAM and secret plugins for tests, each on its own socket. Only tests
// use it.
package plugintest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// Server is a volume plugin that stores volumes as directories below Root. A mount point exists only while
// the volume is mounted, so that using an unmounted volume fails.
type Server struct {
	Root   string
	Socket string

	mu      sync.Mutex
	volumes map[string]*volume
	calls   []string
	answer  func(method string) (text string, ok bool) // overrides responses
	server  *http.Server
}

type volume struct {
	opts    map[string]string
	holders []string // one for each Mount without its Unmount
}

// New starts a Server with its socket in dir. It stops when the test ends.
func New(t testing.TB, dir, name string) *Server {
	t.Helper()
	s := &Server{Root: t.TempDir(), Socket: filepath.Join(dir, name+".sock"), volumes: map[string]*volume{}}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	s.Start(t)
	t.Cleanup(s.Stop)
	return s
}

// Start makes the plugin listen again after Stop.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	l, err := net.Listen("unix", s.Socket)
	if err != nil {
		t.Fatal(err)
	}
	s.server = &http.Server{Handler: s}
	go func(server *http.Server) { _ = server.Serve(l) }(s.server)
}

// Stop stops the plugin, closes its connections and removes its socket.
func (s *Server) Stop() { _ = s.server.Close() }

// Answer overrides the response to each call for which f returns ok. A nil f removes the override.
func (s *Server) Answer(f func(method string) (text string, ok bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = f
}

// Mounted returns the holders of a volume, once for each mount.
func (s *Server) Mounted(name string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.volumes[name]; v != nil {
		return slices.Clone(v.holders)
	}
	return nil
}

// Options returns the options that a volume was created with.
func (s *Server) Options(name string) map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.volumes[name]; v != nil {
		return v.opts
	}
	return nil
}

// Make creates a volume, as another host that shares the plugin's volumes would.
func (s *Server) Make(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.volumes[name] = &volume{}
}

// Lose removes a volume, as another host would.
func (s *Server) Lose(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.volumes, name)
}

// Calls returns the methods that were called since the last call of Calls.
func (s *Server) Calls() (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all, s.calls = s.calls, nil
	return all
}

// Path returns the directory of a volume's files, whether it is mounted or not.
func (s *Server) Path(name string) string { return filepath.Join(s.Root, "data", name) }

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	method := strings.TrimPrefix(r.URL.Path, "/")
	s.mu.Lock()
	s.calls = append(s.calls, method)
	override := s.answer
	s.mu.Unlock()
	if override != nil {
		if text, ok := override(method); ok {
			_, _ = io.WriteString(w, text)
			return
		}
	}
	var req struct {
		Name, ID string
		Opts     map[string]string
	}
	_ = json.NewDecoder(r.Body).Decode(&req) // some have no body
	answer, err := s.do(method, req.Name, req.ID, req.Opts)
	if answer == nil {
		answer = map[string]any{}
	}
	if err != nil {
		answer["Err"] = err.Error()
	}
	_ = json.NewEncoder(w).Encode(answer)
}

func (s *Server) do(method, name, id string, opts map[string]string) (map[string]any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.volumes[name]
	switch method {
	case "Plugin.Activate":
		return map[string]any{"Implements": []string{"VolumeDriver"}}, nil
	case "VolumeDriver.Capabilities":
		return map[string]any{"Capabilities": map[string]string{"Scope": "global"}}, nil
	case "VolumeDriver.List":
		var list []any
		for name, v := range s.volumes {
			list = append(list, s.describe(name, v))
		}
		return map[string]any{"Volumes": list}, nil
	case "VolumeDriver.Create":
		if v == nil {
			s.volumes[name] = &volume{opts: opts}
		}
		return nil, os.MkdirAll(s.Path(name), 0o755)
	}
	if v == nil {
		return nil, errors.New("there is no such volume here")
	}
	switch method {
	case "VolumeDriver.Get":
		return map[string]any{"Volume": s.describe(name, v)}, nil
	case "VolumeDriver.Path":
		return map[string]any{"Mountpoint": s.describe(name, v)["Mountpoint"]}, nil
	case "VolumeDriver.Remove":
		if len(v.holders) > 0 {
			return nil, fmt.Errorf("it is mounted for %v", v.holders)
		}
		delete(s.volumes, name)
		return nil, os.RemoveAll(s.Path(name))
	case "VolumeDriver.Mount":
		v.holders = append(v.holders, id)
		at := s.mountpoint(name)
		if err := errors.Join(os.MkdirAll(s.Path(name), 0o755), os.MkdirAll(filepath.Dir(at), 0o755)); err != nil {
			return nil, err
		}
		if err := os.Symlink(s.Path(name), at); err != nil && !errors.Is(err, os.ErrExist) {
			return nil, err
		}
		return map[string]any{"Mountpoint": at}, nil
	case "VolumeDriver.Unmount":
		i := slices.Index(v.holders, id)
		if i < 0 {
			return nil, fmt.Errorf("it is not mounted for %s", id)
		}
		if v.holders = slices.Delete(v.holders, i, i+1); len(v.holders) == 0 {
			return nil, os.Remove(s.mountpoint(name))
		}
		return nil, nil
	}
	return nil, fmt.Errorf("unknown method %s", method)
}

func (s *Server) mountpoint(name string) string { return filepath.Join(s.Root, "mnt", name) }

func (s *Server) describe(name string, v *volume) map[string]any {
	at := ""
	if len(v.holders) > 0 {
		at = s.mountpoint(name)
	}
	return map[string]any{"Name": name, "Mountpoint": at, "Status": map[string]any{"mounts": len(v.holders)}}
}
