//go:build root

package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/testenv"
)

// runAs runs a program under a name, and returns its output, its errors and its exit code.
func runAs(t *testing.T, program, called, line string) string {
	t.Helper()
	args := []string{called}
	for _, word := range strings.Fields(line) {
		args = append(args, strings.Trim(word, "'"))
	}
	var out, errs bytes.Buffer
	cmd := &exec.Cmd{Path: program, Args: args, Stdout: &out, Stderr: &errs}
	if err := cmd.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatal(err)
	}
	return fmt.Sprintf("%s\nstderr: %s\nexit %d", out.String(), errs.String(), cmd.ProcessState.ExitCode())
}

// TestOutputMatchesFullProgram: both programs print the same help, completion and errors.
func TestOutputMatchesFullProgram(t *testing.T) {
	small, full := testenv.Program(t, "skep"), testenv.Program(t, "skepd")
	config := t.TempDir()
	t.Setenv("DOCKER_CONFIG", config)
	t.Setenv("DOCKER_HOST", "unix://"+filepath.Join(config, "none.sock"))
	plugin := filepath.Join(config, "cli-plugins", "docker-hello")
	const script = `#!/bin/sh
[ "$1" = docker-cli-plugin-metadata ] || { echo "hello from $DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND: $*"; exit 3; }
echo '{"SchemaVersion":"0.1.0","Vendor":"us","Version":"1","ShortDescription":"Say hello"}'
`
	if err := errors.Join(os.MkdirAll(filepath.Dir(plugin), 0o700), os.WriteFile(plugin, []byte(script), 0o700)); err != nil {
		t.Fatal(err)
	}
	for _, called := range []string{"skep", "docker"} {
		for _, line := range []string{
			"", "--help", "help", "--version", "-D --help", "nosuch", "instal", "hello world", "help hello",
			"help build", "build --help", "image --help", "help image build", "image build", "builder --help", "--help build", "build --nosuch .",
			"daemon --help", "machine", "help machine create", "machine nosuch", "registry", "install --nosuch", "licenses x", "uninstall --help",
			"__complete ''", "__complete b", "__complete build", "__complete build --no", "__complete image b", "__complete machine ''",
			"__completeNoDesc machine create --", "__complete stack ''", "__complete help b", "completion bash", "completion zsh",
		} {
			if diff := cmp.Diff(runAs(t, full, called, line), runAs(t, small, called, line)); diff != "" {
				t.Errorf("%s %s (-full +small):\n%s", called, line, diff)
			}
		}
	}
}

// TestStacksAreListedAlike: the small program lists stacks itself, and the full one uses Docker's commands.
func TestStacksAreListedAlike(t *testing.T) {
	small, full := testenv.Program(t, "skep"), testenv.Program(t, "skepd")
	answers := map[string]string{
		"/services": `[{"ID":"s10","Spec":{"Name":"app_web10","Labels":{"com.docker.stack.namespace":"app"},"TaskTemplate":{"ContainerSpec":{"Image":"web:1"}},"Mode":{"Replicated":{"Replicas":2}}},"ServiceStatus":{"RunningTasks":1,"DesiredTasks":2}},
			{"ID":"s2","Spec":{"Name":"app_web2","Labels":{"com.docker.stack.namespace":"app"},"TaskTemplate":{"ContainerSpec":{"Image":"web:2"}},"Mode":{"Global":{}}},"ServiceStatus":{}},
			{"ID":"s3","Spec":{"Name":"b_x","Labels":{"com.docker.stack.namespace":"b"},"TaskTemplate":{"ContainerSpec":{"Image":"x"}},"Mode":{"Global":{}}}}]`,
		"/tasks": `[{"ID":"t1","ServiceID":"s10","NodeID":"n1","Slot":1,"Spec":{"ContainerSpec":{"Image":"web:1"}},"DesiredState":"running","Status":{"State":"running","Timestamp":"2020-01-01T00:00:00Z"}}]`,
		"/nodes": `[]`, "/services/s10": `{"ID":"s10","Spec":{"Name":"app_web10"}}`, "/nodes/n1": `{"ID":"n1","Description":{"Hostname":"host"}}`,
		"/info": `{"Swarm":{"ControlAvailable":true}}`,
	}
	var asked atomic.Value // the filters of the last list
	asked.Store("")
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.52")
		w.Header().Set("Content-Type", "application/json")
		_, path, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v"), "/")
		if r.URL.Query().Has("filters") {
			asked.Store(r.URL.RawQuery)
		}
		io.WriteString(w, answers["/"+path])
	}))
	defer api.Close()
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	t.Setenv("DOCKER_HOST", "tcp://"+api.Listener.Addr().String())
	for _, called := range []string{"skep", "docker"} {
		for _, line := range []string{
			"stack ls", "stack list --format json", "stack ls --format {{.Name}}", "stack ls x", "stack ps app", "stack ps -q --no-trunc app", "stack ps --filter name=web app",
			"stack ps --no-resolve app", "stack ps", "stack ps ' '", "stack services app", "stack services -q app", "stack services --format {{.Name}}={{.Replicas}} -f mode=global app",
			"stack services --nosuch app", "stack --orchestrator all ls", "stack ps --help", "help stack services",
		} {
			want := runAs(t, full, called, line) + asked.Load().(string)
			if diff := cmp.Diff(want, runAs(t, small, called, line)+asked.Load().(string)); diff != "" {
				t.Errorf("%s %s (-full +small):\n%s", called, line, diff)
			}
		}
	}
}

// TestComposeFilesAreReadAlike: the small program passes the commands that read Compose files to the full one.
func TestComposeFilesAreReadAlike(t *testing.T) {
	small, full := testenv.Program(t, "skep"), testenv.Program(t, "skepd")
	t.Chdir(t.TempDir())
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	t.Setenv("DOCKER_HOST", "unix://"+filepath.Join(t.TempDir(), "none.sock"))
	for name, text := range map[string]string{
		"good.yml":  "services: {web: {image: 'web:${TAG:-1}', ports: ['80'], devices: [/dev/null]}}",
		"more.yml":  "services: {web: {deploy: {replicas: 2}}}",
		"wrong.yml": "services: {web: {image: web, prots: ['80']}}",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for line, want := range map[string]string{
		"config -c good.yml": "image: web:1", "config -c good.yml -c more.yml": "replicas: 2", "config -c wrong.yml": "prots",
		"config --skip-interpolation -c good.yml": "${TAG:-1}", "config -c none.yml": "none.yml", "config": "--compose-file",
		"config x": "accepts no arguments", "config --nosuch": "--nosuch", "export": "at least 1 argument", "export app": "none.sock",
	} {
		got := runAs(t, small, "skep", "stack "+line)
		if diff := cmp.Diff(runAs(t, full, "skep", "stack "+line), got); diff != "" || !strings.Contains(got, want) {
			t.Errorf("stack %s printed\n%s\nwant %q in it, and no difference (-full +small):\n%s", line, got, want, diff)
		}
	}
}

// copyAlone returns a copy of the small program that has no skepd beside it.
func copyAlone(t *testing.T) string {
	t.Helper()
	program, err := os.ReadFile(testenv.Program(t, "skep"))
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "skep")
	if err := os.WriteFile(path, program, 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestWithoutTheFullProgram: without skepd, the client runs the commands that it can, and otherwise names the
// missing program.
func TestWithoutTheFullProgram(t *testing.T) {
	alone := copyAlone(t)
	if got := runAs(t, alone, "skep", "context ls"); !strings.HasSuffix(got, "exit 0") {
		t.Error(got)
	}
	want := "skep build is run by the program skepd: no such file or directory\n\nInstall all of skep, or put skepd of the same version beside " + alone
	if got := runAs(t, alone, "skep", "build ."); !strings.Contains(got, want) {
		t.Errorf("%s\nwant\n%s", got, want)
	}
	if err := os.Symlink("skep", alone+"d"); err != nil {
		t.Fatal(err)
	}
	if got := runAs(t, alone, "skep", "licenses"); !strings.Contains(got, alone+"d is a link to this program") {
		t.Error(got)
	}
}
