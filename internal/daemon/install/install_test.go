package install

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"
)

func place(t *testing.T, out *bytes.Buffer) Place {
	tree := &cobra.Command{Use: "skep"}
	tree.AddCommand(&cobra.Command{Use: "swarm", Short: "Manage Swarm", Run: func(*cobra.Command, []string) {}})
	return Place{Root: t.TempDir(), Tree: tree, Out: out}
}

func files(t *testing.T, root string) (all []string) {
	t.Helper()
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			all = append(all, strings.TrimPrefix(p, root))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestUninstallRemovesInstalledFiles(t *testing.T) {
	var out bytes.Buffer
	p := place(t, &out)
	for range 2 { // the second time is an upgrade
		if err := p.Install(); err != nil {
			t.Fatal(err)
		}
	}
	have := strings.Join(files(t, p.Root), "\n")
	for _, want := range []string{skepd, skep, service, socket, settings, "/usr/share/bash-completion/completions/skep", manuals + "/skep-swarm.1"} {
		if !strings.Contains(have, want) {
			t.Errorf("%s is missing among\n%s", want, have)
		}
	}
	if err := p.Uninstall(); err != nil {
		t.Fatal(err)
	}
	if left := files(t, p.Root); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

// TestTheCommandLineIsInstalledToo checks that the small program is copied from the directory of the full
// one. If it is missing, skep is a link to the full one.
func TestTheCommandLineIsInstalledToo(t *testing.T) {
	dir := t.TempDir()
	put := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	check := func(self, want string) {
		t.Helper()
		if f, err := commandLine(filepath.Join(dir, self), []byte("full")); err != nil || f.path != skep || string(f.content) != want {
			t.Errorf("%s: %q is %q, %v; want %q", self, f.path, f.content, err, want)
		}
	}
	check("skepd", "skepd")
	put("skep", "full")
	check("skepd", "skepd")
	put("skep", "small")
	check("skepd", "small")
	check("skep-linux-amd64", "skepd") // a file in that directory could be any program

	p := place(t, new(bytes.Buffer))
	if err := p.Install(); err != nil {
		t.Fatal(err)
	}
	self, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(p.Root, skep)); err != nil || !bytes.Equal(got, self) {
		t.Errorf("%s differs from the running program, %v", skep, err)
	}
}

// TestArgumentsOfTheRunningDaemon checks that the daemon's settings are validated however it was started.
func TestArgumentsOfTheRunningDaemon(t *testing.T) {
	for line, want := range map[string]string{
		"/usr/local/bin/skep daemon --host fd://": "daemon --host fd://",
		"/usr/local/bin/skepd --host fd://":       "daemon --host fd://",
		"skepd":                                   "daemon",
		"/usr/sbin/other --host fd://":            "",
		"other":                                   "",
	} {
		if got := strings.Join(daemonArgs(strings.Fields(line)), " "); got != want {
			t.Errorf("%s: %q, want %q", line, got, want)
		}
	}
}

func TestModifiedFilesAreKept(t *testing.T) {
	var out bytes.Buffer
	p := place(t, &out)
	if err := p.Install(); err != nil {
		t.Fatal(err)
	}
	mine := []byte("SKEP_DAEMON_OPTS=--debug\n")
	if err := os.WriteFile(filepath.Join(p.Root, settings), mine, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := p.Install(); err != nil {
		t.Fatal(err)
	}
	if err := p.Uninstall(); err != nil {
		t.Fatal(err)
	}
	if left := files(t, p.Root); len(left) != 1 || left[0] != settings {
		t.Errorf("left: %v", left)
	}
	if got, _ := os.ReadFile(filepath.Join(p.Root, settings)); !bytes.Equal(got, mine) {
		t.Errorf("modified settings were overwritten with %q", got)
	}
	if !strings.Contains(out.String(), settings+" was modified and is kept.") {
		t.Errorf("the output does not report the kept settings: %s", out.String())
	}
}

// TestMain lets the test binary act as the new daemon, which knows one setting.
func TestMain(m *testing.M) {
	if len(os.Args) < 2 || os.Args[1] != "daemon" {
		os.Exit(m.Run())
	}
	if slices.Equal(os.Args[2:], []string{"--known", "--validate"}) && os.Getenv("FROM") == "unit" {
		fmt.Println("warning: the setting x has no effect: y\nconfiguration OK")
		return
	}
	fmt.Fprintln(os.Stderr, "unknown flag: --unknown")
	os.Exit(1)
}

func TestAProgramThatWouldNotStartReplacesNothing(t *testing.T) {
	var out bytes.Buffer
	p := place(t, &out)
	args := []string{"daemon", "--unknown"}
	p.Running = func() (*Started, error) { return &Started{Args: args, Env: []string{"FROM=unit"}}, nil }
	if err := p.Install(); err == nil || !strings.Contains(err.Error(), "nothing was changed") || !strings.Contains(err.Error(), "unknown flag: --unknown") {
		t.Errorf("Install with settings that the new program rejects: %v, want a refusal", err)
	}
	if have := files(t, p.Root); len(have) > 0 {
		t.Errorf("put in place: %v", have)
	}
	args = []string{"daemon", "--known"}
	if err := p.Install(); err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(out.String(), "warning: the setting x has no effect: y\n") {
		t.Errorf("the output does not begin with the warning: %s", out.String())
	}
}

// TestAnOperatorsUnitStays checks that an upgrade keeps a unit that skep did not write, with settings such
// as another data root. A unit that skep wrote is replaced.
func TestAnOperatorsUnitStays(t *testing.T) {
	var out bytes.Buffer
	p := place(t, &out)
	at := filepath.Join(p.Root, service)
	put := func(text string) {
		t.Helper()
		if err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o755), os.WriteFile(at, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	const mine = "[Service]\nExecStart=/usr/local/bin/skep daemon --data-root /big\n"
	for _, when := range []string{"before the first install", "after it"} {
		put(mine)
		if err := p.Install(); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(at); err != nil || string(got) != mine || !strings.Contains(out.String(), service+" was modified and is kept") {
			t.Errorf("%s: unit = %q, %v; want it kept and reported; output: %s", when, got, err, out.String())
		}
		out.Reset()
		if err := os.Remove(at); err != nil {
			t.Fatal(err)
		}
		if err := p.Install(); err != nil {
			t.Fatal(err)
		}
	}
	// As an earlier version wrote it.
	const old = "[Unit]\nDescription=old\n"
	put(old)
	if err := p.writeManifest([]string{fmt.Sprintf("%x %s", sha256.Sum256([]byte(old)), service)}); err != nil {
		t.Fatal(err)
	}
	if err := p.Install(); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(at); err != nil || !bytes.Equal(got, serviceUnit) {
		t.Errorf("an earlier version's unit = %q, %v; want it replaced", got, err)
	}
}

// TestManPage checks that a page has the content of the help, and that none of it is read as a roff
// request.
func TestManPage(t *testing.T) {
	root, c := &cobra.Command{Use: "skep"}, &cobra.Command{
		Use: "put [OPTIONS] FILE", Short: "Put a file", Long: "Put a file.\n.profile too\n\n  skep put x\n\n'quoted'", DisableFlagsInUseLine: true, Run: func(*cobra.Command, []string) {}}
	root.AddCommand(c)
	c.Flags().BoolP("all", "a", false, "Put `all`\nof them")
	c.Flags().String("to-dir", `C:\x`, "Where")
	want := `.TH "SKEP-PUT" "1" "" "skep" "skep"
.SH NAME
skep\-put \- Put a file
.SH SYNOPSIS
.B skep put
[OPTIONS] FILE
.SH DESCRIPTION
.PP
Put a file.
\&.profile too
.PP
.nf
  skep put x
.fi
.PP
\&'quoted'
.SH OPTIONS
.TP
.B \-a, \-\-all all
Put all
.br
of them
.TP
.B \-\-to\-dir string
Where (default "C:\e\ex")
.SH SEE ALSO
\fBskep\fP(1)
`
	if got := string(manPage(c)); got != want {
		t.Errorf("%s", got)
	}
}

// TestAnOperatorsSocketStays checks that another group or an additional address in skep.socket survives an
// upgrade, and that the service unit is still skep's.
func TestAnOperatorsSocketStays(t *testing.T) {
	var out bytes.Buffer
	p := place(t, &out)
	if err := p.Install(); err != nil {
		t.Fatal(err)
	}
	const mine = "[Socket]\nListenStream=/run/skep/skep.sock\nSocketGroup=ops\n"
	at := filepath.Join(p.Root, socket)
	if err := errors.Join(os.WriteFile(at, []byte(mine), 0o644), os.Remove(filepath.Join(p.Root, service))); err != nil {
		t.Fatal(err)
	}
	if err := p.Install(); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(at); err != nil || string(got) != mine || !strings.Contains(out.String(), socket+" was modified and is kept") {
		t.Errorf("socket unit = %q, %v; want it kept and reported; output: %s", got, err, out.String())
	}
	if got, err := os.ReadFile(filepath.Join(p.Root, service)); err != nil || !bytes.Equal(got, serviceUnit) {
		t.Errorf("the service's unit is %q, %v", got, err)
	}
}

func TestUninstallAsksADaemon(t *testing.T) {
	err := checkIdle(t.Context(), "unix://"+filepath.Join(t.TempDir(), "none.sock"))
	if err == nil || err.Error() != "the daemon does not run, and cannot say whether containers do: start it, or use --force" {
		t.Errorf("without a daemon: %v", err)
	}
}

// TestGroupIsCreatedOnThisHostOnly uses a groupadd that only records its arguments.
func TestGroupIsCreatedOnThisHostOnly(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	if err := os.WriteFile(filepath.Join(dir, "groupadd"), []byte("#!/bin/sh\necho \"$@\" >>\"$0.log\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(Place{Root: "/", NoStart: true}.createGroup("skep"), Place{Root: dir}.createGroup("other")); err != nil {
		t.Fatal(err)
	}
	if calls, err := os.ReadFile(filepath.Join(dir, "groupadd.log")); string(calls) != "--system --force skep\n" {
		t.Errorf("groupadd was called with %q, %v", calls, err)
	}
}

func TestOnlyRootChangesThisHost(t *testing.T) {
	image := Place{Root: t.TempDir()}
	if os.Geteuid() == 0 {
		if err := syscall.Seteuid(65534); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := syscall.Seteuid(0); err != nil {
				t.Error(err)
			}
		})
	}
	if err := (Place{Root: "/"}).checkRoot(); err == nil || !strings.Contains(err.Error(), "only root") {
		t.Errorf("this host: %v", err)
	}
	if err := image.checkRoot(); err != nil {
		t.Errorf("with --root: %v", err)
	}
}

// TestServiceUnit checks that systemd can reload the daemon, and that containers inherit the usual soft limit
// of open files.
func TestServiceUnit(t *testing.T) {
	for _, want := range []string{"\nExecReload=/bin/kill -HUP $MAINPID\n", "\nLimitNOFILE=1024:"} {
		if !bytes.Contains(serviceUnit, []byte(want)) {
			t.Errorf("the unit lacks %q", want)
		}
	}
}
