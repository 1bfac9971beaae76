// Package version identifies this build, from linker flags (make build) or else from Go's build information
// (go install, go build). cmd/skep and daemon show it. It never runs git.
package version

import (
	"cmp"
	"runtime/debug"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/skep-dev/skep"
)

// These are only set at link time; see Makefile.
var number, commit, built string

const unknown = "unknown"

// Build is one build of skep.
type Build struct {
	Version string // three numbers: clients of the Engine API parse it
	Commit  string // abbreviated, or the tag that names it
	Time    string // commit time (RFC 3339), for reproducible builds; "" if unknown
}

// Read returns this program's build.
func Read() Build {
	if number != "" {
		return Build{Version: number, Commit: cmp.Or(commit, unknown), Time: built}
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return recorded(info, strings.TrimSpace(skep.Version))
}

// recorded reads Go's build information. If its version is not a release tag, the number in the source is
// used.
func recorded(info *debug.BuildInfo, number string) Build {
	b := Build{Version: number, Commit: unknown}
	main := info.Main.Version
	if module.IsPseudoVersion(main) {
		if revision, err := module.PseudoVersionRev(main); err == nil {
			b.Commit = abbreviated(revision)
		}
		if at, err := module.PseudoVersionTime(main); err == nil {
			b.Time = at.Format(time.RFC3339)
		}
	} else if tag := semver.Canonical(main); tag != "" {
		b.Version, b.Commit = strings.TrimPrefix(tag, "v"), tag
	}
	for _, s := range info.Settings { // set by a build in a git clone
		switch s.Key {
		case "vcs.revision":
			b.Commit = abbreviated(s.Value)
		case "vcs.time":
			b.Time = s.Value
		case "vcs.modified": // it comes after the revision
			if s.Value == "true" {
				b.Commit += "-dirty"
			}
		}
	}
	return b
}

// abbreviated shortens a commit's hash as git does.
func abbreviated(hash string) string { return hash[:min(len(hash), 7)] }
