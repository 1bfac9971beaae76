package install

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
)

// PackageCommand returns `skep package`, which has the steps that packages need for building,
// installing and removing skep. packaging/ and its maintainer scripts call them. clear removes what
// the daemon leaves on the host besides its data.
func PackageCommand(clear func() error) *cobra.Command {
	c := &cobra.Command{Use: "package", Short: "Steps of skep's packages", Hidden: true}
	step := func(use, short string, args cobra.PositionalArgs, run func(p Place, args []string) error) {
		c.AddCommand(&cobra.Command{Use: use, Short: short, Args: args, RunE: func(cmd *cobra.Command, args []string) error {
			return run(Place{Root: "/", Tree: cmd.Root(), Out: cmd.OutOrStdout(), Running: runningDaemon, Clear: clear}, args)
		}})
	}
	step("files DIR", "Write what a package has beside the programs", cobra.ExactArgs(1), func(p Place, args []string) error {
		p.Root = args[0]
		return p.WritePackage()
	})
	step("check", "Check the settings of the running daemon with this program", cobra.NoArgs, func(p Place, _ []string) error { return p.CheckSettings() })
	step("replace-install", "Remove the files of 'skep install'; the daemon goes on", cobra.NoArgs, func(p Place, _ []string) error { return p.Replace() })
	step("clear", "Remove what a stopped daemon left, besides its data", cobra.NoArgs, func(p Place, _ []string) error { return p.Clear() })
	step("certificates DIR [NAME...]", "Make a CA with a server's and a client's certificate", cobra.MinimumNArgs(1), func(_ Place, args []string) error {
		return writeCertificates(args[0], args[1:])
	})
	return c
}

// inPackage converts a path of 'skep install' to that in a package. It also converts the paths in a
// unit.
func inPackage(path string) string {
	return strings.NewReplacer("/usr/local/", "/usr/", "/etc/systemd/", "/usr/lib/systemd/").Replace(path)
}

// packaged reports whether skep was installed by a package manager.
func (p Place) packaged() bool {
	_, err := os.Stat(filepath.Join(p.Root, inPackage(service)))
	return err == nil
}

// WritePackage writes the units, completion and man pages of a package below Root. scripts/package.sh
// adds the programs. A package has no settings: operators create them.
func (p Place) WritePackage() error {
	all, err := p.files("docker")
	if err != nil {
		return err
	}
	for _, f := range all {
		if f.keepExisting || filepath.Dir(f.path) == filepath.Dir(skep) { // the settings, and the programs
			continue
		}
		if strings.Contains(f.path, "/systemd/") {
			f.content = []byte(inPackage(string(f.content)))
		}
		to := filepath.Join(p.Root, inPackage(f.path))
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			return err
		}
		if err := write(to, f.content, f.mode); err != nil {
			return err
		}
	}
	return nil
}

// Replace removes the files of 'skep install' after a package was installed. The daemon keeps
// running, and its next start uses the package's unit. Files that the operator has changed stay in
// effect.
func (p Place) Replace() error {
	lines, err := p.readManifest()
	if err != nil || len(lines) == 0 {
		return err
	}
	if err := errors.Join(p.keepDockerSocket(), p.keepGroup()); err != nil {
		return err
	}
	enabled := p.enabled("skep.socket", "skep.service")
	for _, l := range append(lines, " "+manifest) { // a line without a checksum is removed in any case
		_, path, _ := strings.Cut(l, " ")
		if path == settings || path != manifest && inPackage(path) == path {
			continue // the package's unit reads the settings, and the package has its own files at the other paths
		}
		if err := p.remove(l); err != nil {
			return err
		}
	}
	for _, path := range []string{manifest, dockerDropInPath} {
		os.Remove(filepath.Join(p.Root, filepath.Dir(path))) // if it is empty
	}
	if _, err := os.Stat(filepath.Join(p.Root, service)); err == nil { // the operator's unit starts the program at its old path
		for _, program := range []string{skep, skepd} {
			if err := os.Symlink(inPackage(program), filepath.Join(p.Root, program)); err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
		}
	}
	if len(enabled) > 0 { // their links have the paths of removed files
		if err := p.run("systemctl", append([]string{"--quiet", "--no-reload", "reenable"}, enabled...)...); err != nil {
			return err
		}
	}
	p.say("The package has replaced what 'skep install' had put in place.")
	return nil
}

// enabled returns the units that systemd starts at boot.
func (p Place) enabled(units ...string) (all []string) {
	for _, unit := range units {
		if p.Root == "/" && exec.Command("systemctl", "--quiet", "is-enabled", unit).Run() == nil {
			all = append(all, unit)
		}
	}
	return all
}

// keepGroup keeps the daemon's socket accessible for the group that has had access.
func (p Place) keepGroup() error {
	unit, err := os.ReadFile(filepath.Join(p.Root, socket))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_, group, _ := strings.Cut(string(unit), "\nSocketGroup=")
	group, _, _ = strings.Cut(group, "\n")
	if group == "" || group == "docker" {
		return nil
	}
	if _, err := user.LookupGroup(group); err != nil {
		return nil // the group does not exist, so no user loses access
	}
	to := filepath.Join(p.Root, socket+".d", "group.conf")
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	return write(to, fmt.Appendf(nil, "# As 'skep install' had it.\n[Socket]\nSocketGroup=%s\n", group), 0o644)
}

// keepDockerSocket keeps Docker's socket, if a unit of an earlier version has opened it, until the
// host's next boot. Containers may have it mounted. With this version's units, the daemon creates a link
// there instead.
func (p Place) keepDockerSocket() error {
	if p.Root != "/" {
		return nil
	}
	out, err := exec.Command("systemctl", "show", "--property=Listen", "skep.socket").Output()
	if err != nil || !strings.Contains(string(out), "/run/docker.sock (") {
		return nil // no systemd, or no such socket
	}
	const to = "/run/systemd/system/skep.socket.d/docker.conf"
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	return write(to, []byte("[Socket]\nListenStream=/run/docker.sock\n"), 0o644)
}
