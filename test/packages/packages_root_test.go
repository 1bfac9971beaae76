//go:build root

package packages

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
)

const repository = "../.."

// run returns a command's output, and fails the test if the command fails.
func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := try(name, args...)
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return out
}

func try(name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	// dpkg needs the system directories in PATH.
	cmd.Env = append(os.Environ(), "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive", "LC_ALL=C")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// build makes the packages of a version, once. It returns their path without the format's
// extension. A version that ends with "refusing" does not accept the settings of its host.
func build(t *testing.T, version string) string {
	t.Helper()
	skep := testenv.Program(t, "skep")
	dir := filepath.Join(work, version)
	name := filepath.Join(dir, fmt.Sprintf("skep_%s_%s", version, runtime.GOARCH))
	if exists(name + ".rpm") {
		return name
	}
	programs := filepath.Join(dir, "programs")
	for _, cmd := range []*exec.Cmd{
		exec.Command("go", "build", "-buildvcs=false", "-ldflags", "-X main.version="+version, "-o", filepath.Join(programs, "skep"), "./testdata/standin"),
		exec.Command("cp", filepath.Join(programs, "skep"), filepath.Join(programs, "skepd")),
		exec.Command(filepath.Join(repository, "scripts/package.sh"), runtime.GOARCH, programs, dir),
	} {
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "VERSION="+version, "SKEP="+skep, "PARTS=deb rpm")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
	}
	return name
}

// TestChecksums checks a downloaded package with the command of the README.
func TestChecksums(t *testing.T) {
	name, dir := build(t, "1.0.0"), t.TempDir()
	run(t, filepath.Join(repository, "scripts/checksums.sh"), filepath.Dir(name), "1.0.0")
	run(t, "cp", name+".deb", filepath.Join(filepath.Dir(name), "SHA256SUMS"), dir)
	const check = "sha256sum -c --ignore-missing SHA256SUMS"
	run(t, "sh", "-c", "cd "+dir+" && "+check)
	if out, err := try("sh", "-c", "cd "+dir+" && echo >>"+filepath.Base(name)+".deb && "+check); err == nil {
		t.Errorf("a changed package passes: %s", out)
	}
}

// has lists the files that a package must contain, with mode and owner.
var has = []string{
	"-rwxr-xr-x root/root /usr/bin/skep",
	"-rwxr-xr-x root/root /usr/bin/skepd",
	"-rw-r--r-- root/root /usr/lib/systemd/system/skep.service",
	"-rw-r--r-- root/root /usr/lib/systemd/system/skep.socket",
	"-rw-r--r-- root/root /usr/lib/systemd/system/docker.service.d/skep.conf",
	"-rw-r--r-- root/root /usr/lib/sysusers.d/skep.conf",
	"-rw-r--r-- root/root /usr/share/bash-completion/completions/skep",
	"-rw-r--r-- root/root /usr/share/zsh/vendor-completions/_skep",
	"-rw-r--r-- root/root /usr/share/fish/vendor_completions.d/skep.fish",
	"-rw-r--r-- root/root /usr/share/man/man1/skep.1.gz",
	"-rw-r--r-- root/root /usr/share/man/man1/skep-service-create.1.gz",
	"-rw-r--r-- root/root /usr/share/doc/skep/copyright",
	"drwxr-xr-x root/root /etc/skep",
}

// TestContents checks that both formats contain the same files, and scripts with valid shell syntax.
func TestContents(t *testing.T) {
	name := build(t, "1.0.0")
	var deb []string
	for line := range strings.Lines(run(t, "dpkg-deb", "--contents", name+".deb")) {
		f := strings.Fields(line)
		deb = append(deb, strings.TrimSuffix(f[0]+" "+f[1]+" "+strings.TrimPrefix(f[5], "."), "/"))
	}
	for _, want := range has {
		if !slices.Contains(deb, want) {
			t.Errorf("the .deb does not have %s among\n%s", want, strings.Join(deb, "\n"))
		}
	}
	files := func(all []string) (files []string) { // without directories: the formats differ in which ones they own
		for _, f := range all {
			if !strings.HasPrefix(f, "d") {
				files = append(files, f)
			}
		}
		slices.Sort(files)
		return files
	}
	rpm := strings.Split(strings.TrimSpace(run(t, "rpm", "-qp", "--qf", `[%{FILEMODES:perms} %{FILEUSERNAME}/%{FILEGROUPNAME} %{FILENAMES}\n]`, name+".rpm")), "\n")
	if d, r := files(deb), files(rpm); !slices.Equal(d, r) {
		t.Errorf("the .deb has\n%s\nthe .rpm\n%s", strings.Join(d, "\n"), strings.Join(r, "\n"))
	}

	control := t.TempDir()
	run(t, "dpkg-deb", "--control", name+".deb", control)
	for _, script := range []string{"postinst", "prerm", "postrm"} {
		run(t, "sh", "-n", filepath.Join(control, script))
		if st, err := os.Stat(filepath.Join(control, script)); err != nil || st.Mode().Perm() != 0o755 {
			t.Errorf("%s: %v, %v", script, st.Mode(), err)
		}
	}
	if _, err := os.Stat(filepath.Join(control, "conffiles")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("upgrades may ask about configuration files: %v", err)
	}
	scripts := run(t, "rpm", "-qp", "--scripts", name+".rpm")
	for _, script := range []string{"preinstall", "postinstall", "preuninstall", "postuninstall", "posttrans"} {
		if !strings.Contains(scripts, script+" scriptlet (using /bin/sh)") {
			t.Errorf("the .rpm has no %s script: %s", script, scripts)
		}
	}
	for query, want := range map[string]string{"Package": "skep", "Version": "1.0.0", "Architecture": runtime.GOARCH} {
		if got := strings.TrimSpace(run(t, "dpkg-deb", "--field", name+".deb", query)); got != want {
			t.Errorf("%s is %q, not %q", query, got, want)
		}
	}
}

// debian unpacks Debian 12 for one test.
func debian(t *testing.T) string {
	t.Helper()
	testenv.NeedRoot(t)
	tar := filepath.Join(repository, ".cache/images/debian-12.tar")
	if _, err := os.Stat(tar); errors.Is(err, fs.ErrNotExist) {
		testenv.Missing(t, ".cache/images/debian-12.tar is not there; run `make images` first")
	}
	root := t.TempDir()
	run(t, "tar", "-xpf", tar, "-C", root, "--numeric-owner", "--exclude=./dev/*")
	writeFile(t, filepath.Join(root, "etc/dpkg/dpkg.cfg.d/fast"), "force-unsafe-io\n")
	run(t, "mknod", "-m", "666", filepath.Join(root, "dev/null"), "c", "1", "3")
	return root
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755)); err != nil {
		t.Fatal(err)
	}
}

func put(t *testing.T, from, to string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		t.Fatal(err)
	}
	run(t, "cp", "--", from, to)
}

// data simulates what a daemon leaves in the data directory.
func data(t *testing.T, root string) string {
	t.Helper()
	file := filepath.Join(root, "var/lib/skep/volumes/db")
	writeFile(t, file, "")
	return file
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// TestDeb installs, upgrades and removes a package on Debian, as apt does.
func TestDeb(t *testing.T) {
	root := debian(t)
	for _, version := range []string{"1.0.0", "1.0.1-refusing", "1.0.2"} {
		put(t, build(t, version)+".deb", filepath.Join(root, "root", version+".deb"))
	}
	in := func(args ...string) (string, error) { return try("chroot", append([]string{root}, args...)...) }
	must := func(args ...string) string {
		t.Helper()
		out, err := in(args...)
		if err != nil {
			t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
		}
		return out
	}
	state := func() string { return must("dpkg-query", "-W", "-f", "${db:Status-Abbrev}${Version}", "skep") }

	must("dpkg", "-i", "/root/1.0.0.deb")
	if to, err := os.Readlink(filepath.Join(root, "usr/bin/docker")); err != nil || to != "skep" {
		t.Errorf("the docker command is %q, %v", to, err)
	}
	must("getent", "group", "docker")

	// An upgrade to a version that would not start changes nothing.
	out, err := in("dpkg", "-i", "/root/1.0.1-refusing.deb")
	if err == nil || !strings.Contains(out, "unknown flag: --old") || !strings.Contains(out, "the installed version stays") {
		t.Errorf("an upgrade that the settings forbid: %v\n%s", err, out)
	}
	if got, is := must("skep"), state(); got != "1.0.0\n" || is != "ii 1.0.0" {
		t.Errorf("after a refused upgrade there is %q, and dpkg says %q", got, is)
	}
	must("dpkg", "-i", "/root/1.0.2.deb")
	if got, is := must("skep"), state(); got != "1.0.2\n" || is != "ii 1.0.2" {
		t.Errorf("after an upgrade there is %q, and dpkg says %q", got, is)
	}

	// Another package brings the docker command, and is removed again.
	own := filepath.Join(root, "root/cli")
	for path, text := range map[string]string{
		"DEBIAN/control": "Package: docker-cli\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: test\n",
		"usr/bin/docker": "#!/bin/sh\necho Docker\n",
	} {
		writeFile(t, filepath.Join(own, path), text)
	}
	must("dpkg-deb", "--build", "/root/cli")
	must("dpkg", "-i", "/root/cli.deb")
	if got := must("docker"); got != "Docker\n" {
		t.Errorf("the docker command of another package prints %q", got)
	}
	must("dpkg", "-r", "docker-cli")
	if got := must("docker"); got != "1.0.2\n" {
		t.Errorf("without that package the docker command prints %q", got)
	}

	file := data(t, root)
	must("dpkg", "-r", "skep")
	if exists(filepath.Join(root, "usr/bin/docker")) || !exists(file) {
		t.Error("removing the package leaves the docker command, or takes the data")
	}
	must("dpkg", "-i", "/root/1.0.2.deb")
	if out := must("dpkg", "-P", "skep"); !exists(file) || !strings.Contains(out, "are still in /var/lib/skep") {
		t.Errorf("purging takes the data although nobody said so: %s", out)
	}
	must("dpkg", "-i", "/root/1.0.2.deb")
	must("sh", "-c", "echo skep skep/delete-data boolean true | debconf-set-selections")
	must("dpkg", "-P", "skep")
	if left := run(t, "find", root, "-iname", "*skep*", "-not", "-path", root+"/root/*", "-not", "-path", root+"/var/cache/debconf/*"); strings.TrimSpace(left) != "" {
		t.Errorf("left after purging with the data:\n%s", left)
	}
}

// TestRPM does the same with rpm. The directory is Debian's, where the package's dependencies have
// other names.
func TestRPM(t *testing.T) {
	root := debian(t)
	rpm := func(args ...string) (string, error) {
		return try("rpm", append([]string{"--root", root, "--nodeps", "--nosignature"}, args...)...)
	}
	must := func(args ...string) string {
		t.Helper()
		out, err := rpm(args...)
		if err != nil || regexp.MustCompile(`(?i)scriptlet failed|error:`).MatchString(out) {
			t.Fatalf("rpm %s: %v\n%s", strings.Join(args, " "), err, out)
		}
		return out
	}
	skep := func() string { t.Helper(); return run(t, "chroot", root, "/usr/bin/skep") }
	const hint = "systemctl enable --now skep"
	if out := must("-U", build(t, "1.0.0")+".rpm"); !strings.Contains(out, hint) {
		t.Errorf("the first installation does not say how to start the daemon: %s", out)
	}
	if to, err := os.Readlink(filepath.Join(root, "usr/bin/docker")); err != nil || to != "skep" {
		t.Errorf("the docker command is %q, %v", to, err)
	}
	if out := must("-U", build(t, "1.0.1-refusing")+".rpm"); !strings.Contains(out, "unknown flag: --old") || !strings.Contains(out, "the earlier program stays") {
		t.Errorf("an upgrade that the settings forbid says: %s", out)
	}
	if got := skep(); got != "1.0.0\n" {
		t.Errorf("after a refused upgrade there is %q", got)
	}
	if out := must("-U", build(t, "1.0.2")+".rpm"); strings.Contains(out, hint) {
		t.Errorf("an upgrade says: %s", out)
	}
	if got := skep(); got != "1.0.2\n" {
		t.Errorf("after an upgrade there is %q", got)
	}
	file := data(t, root)
	must("-e", "skep")
	if left := run(t, "find", root, "-iname", "*skep*", "-not", "-path", root+"/var/lib/skep*"); strings.TrimSpace(left) != "" || !exists(file) {
		t.Errorf("left after a removal:\n%s", left)
	}
	if exists(filepath.Join(root, "usr/bin/docker")) {
		t.Error("the docker command is left")
	}
}
