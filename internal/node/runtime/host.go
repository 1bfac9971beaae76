package runtime

import (
	"debug/elf"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"golang.org/x/mod/semver"

	"github.com/skep-dev/skep/internal/embedded"
	"github.com/skep-dev/skep/internal/errs"
)

// self is this program's executable, even if its path has been replaced.
const self = "/proc/self/exe"

const (
	oldestRunc = "1.1.0" // the first that makes a tree of mounts read-only (rro)
	idmapRunc  = "1.2.0" // the first with ID-mapped mounts, which --userns-remap needs
)

// Check returns an error if this build embeds no runc and the host has no usable one.
func Check() error {
	_, _, err := find(embedded.Runtime())
	return err
}

// MapsUsers reports whether runc supports ID-mapped mounts.
func (p Programs) MapsUsers() bool { return !older(p.RuncVersion, idmapRunc) }

// findRunc returns the host's runc and its version.
func findRunc() (path, version string, err error) {
	const help = "install runc " + oldestRunc + " or newer (Debian's package runc), or a released skep, which has one inside"
	path, err = exec.LookPath("runc")
	if err != nil {
		return "", "", errs.NotFoundf("this build of skep needs the host's runc, and none is in $PATH: %s", help)
	}
	version, err = versionOf(path)
	if err != nil {
		return "", "", fmt.Errorf("version of the host's runc: %w", err)
	}
	if older(version, oldestRunc) {
		return "", "", errs.NotFoundf("%s has version %s, which is too old: %s", path, version, help)
	}
	return path, version, nil
}

// findInit returns the program to run as containers' init, and its version: the host's tini, which needs the
// least memory, or else this program. It must be statically linked, because containers lack its libraries. If
// neither is, both results are empty.
func findInit() (path, version string) {
	for _, name := range []string{"tini-static", "docker-init"} {
		path, err := exec.LookPath(name)
		if err != nil || !static(path) {
			continue
		}
		if version, err := versionOf(path); err == nil {
			return path, version
		}
	}
	if executable := Self(); executable != "" {
		return executable, "skep"
	}
	return "", ""
}

// Self returns this program's executable if it can run in any container, or "" if it needs shared libraries,
// as a build with cgo does.
func Self() string {
	if static(self) {
		return self
	}
	return ""
}

// static reports whether a program runs without shared libraries.
func static(path string) bool {
	f, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return !slices.ContainsFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP })
}

// versionOf returns the version of runc or tini, whose output begins with "NAME version VERSION".
func versionOf(path string) (string, error) {
	out, err := exec.Command(path, "--version").Output()
	if err != nil {
		return "", fmt.Errorf("%s --version: %w", path, err)
	}
	words := strings.Fields(string(out))
	if len(words) < 3 || words[1] != "version" {
		return "", fmt.Errorf("%s --version: no version in %.100q", path, out)
	}
	return words[2], nil
}

// older compares versions. A version that is not three numbers, such as Debian 11's "1.0.0~rc93+ds1", predates
// runc's first release.
func older(version, than string) bool { return semver.Compare("v"+version, "v"+than) < 0 }
