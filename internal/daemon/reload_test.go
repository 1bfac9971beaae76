package daemon

import (
	"io"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"
)

// TestReload checks that reloadable settings are applied, that other changes are reported, and that a flag
// still takes precedence over the file.
func TestReload(t *testing.T) {
	file := filepath.Join(t.TempDir(), "daemon.json")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(`{"labels": ["a=1"], "mtu": 1400, "log-opts": {"max-size": "1m", "max-file": "2"}, "runtimes": {"mine": {"path": "/mine"}}}`)
	c, flags := Default(), pflag.NewFlagSet("daemon", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	addFlags(flags, &c)
	l := &live{args: []string{"--config-file", file, "--shutdown-timeout=100", "--default-runtime=mine"}, flags: flags}
	if err := flags.Parse(l.args); err != nil {
		t.Fatal(err)
	}
	if err := load(flags, &c, os.Getenv); err != nil {
		t.Fatal(err)
	}
	l.current.Store(&c)
	if _, late, err := l.next(); err != nil || len(late) > 0 {
		t.Errorf("reload without changes: settings that need a restart = %v, %v; want none", late, err)
	}

	write(`{"labels": ["a=2"], "mtu": 1300, "debug": true, "log-opts": {"max-file": "2", "max-size": "1m"}, "shutdown-timeout": 200,
		"insecure-registries": ["r:1"], "registry-mirrors": ["http://m"], "runtimes": {"mine": {"path": "/other"}}, "storage-driver": "vfs"}`)
	got, late, err := l.next()
	if err != nil {
		t.Fatal(err)
	}
	want := c
	want.Labels, want.Debug, want.Insecure, want.Mirrors, want.Runtimes = []string{"a=2"}, true, []string{"r:1"}, []string{"http://m"}, map[string]string{"mine": "/other"}
	want.notices, got.notices = nil, nil
	if !reflect.DeepEqual(want, got) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	if diff := cmp.Diff([]string{"mtu"}, late); diff != "" {
		t.Errorf("settings that need a restart (-want +got): %s", diff)
	}

	for _, bad := range []string{`{`, `{"labels": ["a"]}`, `{"registry-mirrors": ["m"]}`, `{"runtimes": {}}`} {
		write(bad)
		if _, _, err := l.next(); err == nil {
			t.Errorf("%s was accepted, want an error", bad)
		}
	}
}
