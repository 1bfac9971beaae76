// Package install installs skep on a host with systemd and removes it: programs, units, settings,
// shell completion and man pages. It records the installed files and removes no others. cmd/skep
// calls it.
package install

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
)

// The installed files.
const (
	skepd            = "/usr/local/bin/skepd"
	skep             = "/usr/local/bin/skep" // the command line alone, or a link to skepd
	settings         = "/etc/default/skep"
	service          = "/etc/systemd/system/skep.service"
	socket           = "/etc/systemd/system/skep.socket"
	dockerDropInPath = "/etc/systemd/system/docker.service.d/skep.conf"
	sysusersConf     = "/usr/lib/sysusers.d/skep.conf"
	manuals          = "/usr/local/share/man/man1"
	manifest         = "/usr/local/lib/skep/installed" // a line for each file: SHA-256, path
)

//go:embed skep.service
var serviceUnit []byte

//go:embed skep.socket
var socketUnit []byte

//go:embed docker.conf
var dockerDropIn []byte

//go:embed skep.default
var defaults []byte

// Place is the target of an installation: this host, or the root directory of an image.
type Place struct {
	Root    string // "/" is this host
	NoStart bool
	Tree    *cobra.Command // the root command, for completion and man pages
	Out     io.Writer
	// Running returns how the running daemon was started, or nil if there is none. Running itself
	// may be nil.
	Running func() (*Started, error)
	// Clear removes what a stopped daemon has left outside of its data directory.
	Clear func() error
}

type file struct {
	path         string
	content      []byte // the target, if mode is that of a symbolic link
	mode         fs.FileMode
	keepExisting bool // never replaced, because it belongs to the user
}

// Install installs the files and, on this host, starts the daemon.
func (p Place) Install() error {
	if p.packaged() {
		return errs.Conflictf("skep is installed as a package on this host: upgrade it with the package manager, or remove the package first (containers keep running)")
	}
	if err := p.CheckSettings(); err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	group := p.group()
	files, err := p.files(group)
	if err != nil {
		return err
	}
	if err := p.createGroup(group); err != nil {
		return err
	}
	previous, err := p.readManifest()
	if err != nil {
		return err
	}
	var lines []string
	units := []string{"skep.socket", "skep.service"}
	keepService := p.modified(service, serviceUnit, previous)
	keepSocket := keepService
	if keepService {
		// The socket would take over what the operator's unit serves.
		units = []string{"skep.service"}
		p.say("%s was modified and is kept. To use skep's unit, remove the file and run 'skep install' again.", service)
	}
	if !keepSocket && p.modified(socket, socketOf(group), previous) {
		keepSocket = true
		p.say("%s was modified and is kept.", socket)
	}
	for _, f := range files {
		to := filepath.Join(p.Root, f.path)
		// Skip the user's files that exist, and the units that the operator has modified.
		if _, err := os.Lstat(to); f.keepExisting && err == nil || f.path == service && keepService || f.path == socket && keepSocket {
			continue
		}
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			return err
		}
		if err := write(to, f.content, f.mode); err != nil {
			return err
		}
		lines = append(lines, fmt.Sprintf("%x %s", sha256.Sum256(f.content), f.path))
	}
	if err := p.writeManifest(lines); err != nil {
		return err
	}
	p.say("Installed %s, %s and %d more files (units, completion, man pages)", skep, skepd, len(lines)-2)
	p.say("%s holds the daemon's settings; members of the group %s may use its socket", settings, group)
	return p.start(units)
}

// modified reports whether the operator has written or changed a file: it differs from what an
// earlier install wrote and from what this one writes.
func (p Place) modified(path string, ours []byte, manifestLines []string) bool {
	b, err := os.ReadFile(filepath.Join(p.Root, path))
	return err == nil && !bytes.Equal(b, ours) && !slices.Contains(manifestLines, fmt.Sprintf("%x %s", sha256.Sum256(b), path))
}

// live reports whether the daemon is started after the installation.
func (p Place) live() bool { return p.Root == "/" && !p.NoStart }

func (p Place) say(format string, args ...any) { fmt.Fprintf(p.Out, format+"\n", args...) }

// start starts the units and enables them, so that systemd also starts them at boot.
func (p Place) start(units []string) error {
	if !p.live() {
		return nil
	}
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		p.say("This host does not run systemd: start 'skep daemon' yourself.")
		return nil
	}
	if err := p.keepDockerSocket(); err != nil {
		return err
	}
	steps := [][]string{{"daemon-reload"}, append([]string{"enable", "--quiet"}, units...)}
	if len(units) > 1 { // the first is the socket unit
		steps = append(steps, []string{"start", units[0]})
	}
	for _, args := range append(steps, []string{"restart", "skep.service"}) {
		if err := p.run("systemctl", args...); err != nil {
			return fmt.Errorf("%w; see: journalctl -u skep", err)
		}
	}
	p.say("The daemon runs, now and after each boot. Try: skep run -d -p 8080:80 skep/whoami && curl http://127.0.0.1:8080")
	return nil
}

func (p Place) run(name string, args ...string) error {
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}

// createGroup creates the group on this host, also with NoStart, because skep.socket does not start
// without it.
func (p Place) createGroup(group string) error {
	if p.Root != "/" || group == "docker" {
		return nil
	}
	return p.run("groupadd", "--system", "--force", group)
}

// group returns the group whose members may use the daemon: docker if it exists, otherwise skep.
func (p Place) group() string {
	if _, err := user.LookupGroup("docker"); err == nil && p.Root == "/" {
		return "docker"
	}
	return "skep"
}

// files returns all files to install, the programs first.
func (p Place) files(group string) ([]file, error) {
	all, err := programs()
	if err != nil {
		return nil, err
	}
	all = append(all, []file{
		{path: service, content: serviceUnit, mode: 0o644},
		{path: socket, content: socketOf(group), mode: 0o644},
		{path: settings, content: defaults, mode: 0o644, keepExisting: true},
		{path: dockerDropInPath, content: dockerDropIn, mode: 0o644},
		// If skep is installed by a package or image, systemd creates the group.
		{path: sysusersConf, content: []byte("g " + group + " -\n"), mode: 0o644},
		{path: manuals + "/skepd.1", content: []byte(".so man1/skep-daemon.1\n"), mode: 0o644},
	}...)
	for path, write := range map[string]func(io.Writer) error{
		"/usr/share/bash-completion/completions/skep":    func(w io.Writer) error { return p.Tree.GenBashCompletionV2(w, true) },
		"/usr/share/zsh/vendor-completions/_skep":        p.Tree.GenZshCompletion,
		"/usr/share/fish/vendor_completions.d/skep.fish": func(w io.Writer) error { return p.Tree.GenFishCompletion(w, true) },
	} {
		var b bytes.Buffer
		if err := write(&b); err != nil {
			return nil, err
		}
		all = append(all, file{path: path, content: b.Bytes(), mode: 0o644})
	}
	return manPages(all, p.Tree), nil
}

// socketOf returns the socket unit for a group whose members may use the daemon.
func socketOf(group string) []byte {
	return bytes.ReplaceAll(socketUnit, []byte("GROUP"), []byte(group))
}

// programs returns the full program, which is this one, and the command line program.
func programs() ([]file, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	full, err := os.ReadFile("/proc/self/exe") // works even if the file at self was replaced
	if err != nil {
		return nil, err
	}
	cliProgram, err := commandLine(self, full)
	return []file{{path: skepd, content: full, mode: 0o755}, cliProgram}, err
}

// commandLine returns the small command line program in the directory of the full one. If it is
// missing, it returns a link to the full one, which starts more slowly.
func commandLine(self string, full []byte) (file, error) {
	link := file{path: skep, content: []byte(filepath.Base(skepd)), mode: fs.ModeSymlink}
	if filepath.Base(self) != filepath.Base(skepd) {
		return link, nil
	}
	small, err := os.ReadFile(filepath.Join(filepath.Dir(self), filepath.Base(skep)))
	if errors.Is(err, fs.ErrNotExist) || err == nil && bytes.Equal(small, full) {
		return link, nil
	}
	return file{path: skep, content: small, mode: 0o755}, err
}

// writeManifest records the installed files, including those of an earlier version.
func (p Place) writeManifest(lines []string) error {
	old, err := p.readManifest()
	if err != nil {
		return err
	}
	for _, l := range old {
		_, path, _ := strings.Cut(l, " ")
		if !slices.ContainsFunc(lines, func(l string) bool { return strings.HasSuffix(l, " "+path) }) {
			lines = append(lines, l)
		}
	}
	to := filepath.Join(p.Root, manifest)
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	return write(to, []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}

func write(path string, b []byte, mode fs.FileMode) error {
	if mode&fs.ModeSymlink != 0 {
		tmp := path + ".new"
		if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := os.Symlink(string(b), tmp); err != nil {
			return err
		}
		return os.Rename(tmp, path)
	}
	if err := atomicfile.WriteFile(path, b); err != nil {
		return err
	}
	return os.Chmod(path, mode)
}

// read returns a file's content or, for a symbolic link, its target, as write expects it.
func read(path string) ([]byte, error) {
	if to, err := os.Readlink(path); err == nil {
		return []byte(to), nil
	}
	return os.ReadFile(path)
}

// readManifest returns the lines of the manifest, or nil if there is none.
func (p Place) readManifest() ([]string, error) {
	b, err := os.ReadFile(filepath.Join(p.Root, manifest))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return strings.FieldsFunc(string(b), func(r rune) bool { return r == '\n' }), err
}

// Uninstall stops the daemon and removes the installed files, except those that were changed.
func (p Place) Uninstall() error {
	lines, err := p.readManifest()
	if err != nil {
		return err
	}
	if len(lines) == 0 && p.packaged() {
		return errs.Conflictf("skep is installed as a package on this host: remove it with the package manager")
	}
	if len(lines) == 0 {
		p.say("Nothing is installed: %s is not there.", filepath.Join(p.Root, manifest))
		return nil
	}
	_, err = os.Stat("/run/systemd/system")
	systemd := err == nil && p.Root == "/"
	if systemd {
		if err := p.run("systemctl", "disable", "--quiet", "--now", "skep.socket", "skep.service"); err != nil {
			return err
		}
		if err := p.Clear(); err != nil {
			return err
		}
	}
	for _, l := range append(lines, " "+manifest) { // a line without a checksum is removed in any case
		if err := p.remove(l); err != nil {
			return err
		}
	}
	for _, path := range []string{manifest, dockerDropInPath} {
		os.Remove(filepath.Join(p.Root, filepath.Dir(path))) // if it is empty
	}
	if systemd {
		if err := p.run("systemctl", "daemon-reload"); err != nil {
			return err
		}
	}
	p.say("Removed skep and %d more files. Images, containers and volumes are still in /var/lib/skep.", len(lines)-1)
	return nil
}

// remove removes the file of a line of the manifest, unless it was changed.
func (p Place) remove(line string) error {
	sum, path, _ := strings.Cut(line, " ")
	at := filepath.Join(p.Root, path)
	b, err := read(at)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if sum != "" && sum != fmt.Sprintf("%x", sha256.Sum256(b)) {
		p.say("%s was modified and is kept.", path)
		return nil
	}
	return os.Remove(at)
}
