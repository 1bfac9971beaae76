package hosts

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/version"
)

// Packages says what is installed on hosts. By default, a released program installs the published packages, and one
// from `make build` installs itself.
type Packages struct {
	// From is a folder or a URL with signed packages.
	From string
	// Version is that of the published packages.
	Version string
	// KeyFile has the SSH public keys of which one must have signed the checksums. If it is empty, the key of this
	// program's release is used.
	KeyFile string
}

// release is a build of skep that hosts can get: signed packages, or this computer's programs.
type release struct {
	version.Build // Commit and Time may be empty
	from          string
	signer        string            // fingerprint; "" for this computer's programs
	sums          map[string]string // the signed checksums, by the names of the files
	chosen        map[string]*payload
	tmp           string // for downloads and archives
}

// payload is a package or an archive for one kind of host.
type payload struct {
	name, kind string
	file       func() (file, error) // is safe for concurrent use
}

type file struct{ path, sum string }

// open finds the release. The caller closes it.
func (p Packages) open(ctx context.Context) (r *release, err error) {
	own, errOwn := ownPrograms()
	switch {
	case p.From != "" || p.KeyFile != "":
		r, err = p.openSigned(ctx)
	case releaseKey == "":
		r, err = own, errOwn
	default:
		if r, err = p.openSigned(ctx); errdefs.IsNotFound(err) && errOwn == nil { // a signed build need not be published
			r, err = own, nil
		}
	}
	if err != nil {
		return nil, err
	}
	r.chosen = map[string]*payload{}
	r.tmp, err = os.MkdirTemp("", "skep-packages-")
	return r, err
}

func (r *release) close() { os.RemoveAll(r.tmp) }

// origin returns the sentence of a plan that says where the release comes from.
func (r *release) origin() string {
	if r.signer == "" {
		return "The programs come from " + r.from + "."
	}
	return "The packages are signed by " + r.signer + "."
}

// describe returns a version with its commit.
func describe(b version.Build) string {
	return strings.TrimSuffix(b.Version+" ("+b.Commit+")", " ()")
}

// choose returns what a host gets, and verifies it.
func (r *release) choose(ctx context.Context, f *facts) (p *payload, err error) {
	if err := f.checkInstallable(); err != nil {
		return nil, err
	}
	key := f.arch + " " + f.packager + " " + f.installed
	if p = r.chosen[key]; p == nil && r.signer == "" {
		p, err = r.programsFor(f)
	} else if p == nil {
		p, err = r.packageFor(ctx, f)
	}
	r.chosen[key] = p
	return p, err
}

// sameBuild reports whether a daemon has the version and the commit of the release. Clones abbreviate a commit differently.
func (r *release) sameBuild(b version.Build) bool {
	ours, isDirty := strings.CutSuffix(r.Commit, "-dirty")
	theirs, wasDirty := strings.CutSuffix(b.Commit, "-dirty")
	return b.Version == r.Version &&
		(ours == "" || isDirty == wasDirty && (strings.HasPrefix(ours, theirs) || strings.HasPrefix(theirs, ours)))
}

// runsOn reports whether a host has the release. Programs that no commit describes are compared by their checksums.
func (r *release) runsOn(f *facts) bool {
	if f.interrupted || !r.sameBuild(f.build) {
		return false
	}
	if r.signer != "" || f.installed != "tar.gz" || r.Commit != "unknown" && !strings.HasSuffix(r.Commit, "-dirty") {
		return true
	}
	sum, err := checksum(filepath.Join(r.programDir(f.arch), "skepd"))
	return err == nil && sum == f.programSum
}

// install uploads and installs a payload, and waits for its daemon.
func (r *release) install(ctx context.Context, h *host, p *payload) error {
	if err := p.upload(ctx, h); err != nil {
		return err
	}

	return r.installUploaded(ctx, h, p)
}

// upload copies the payload to a host.
func (p *payload) upload(ctx context.Context, h *host) error {
	source, err := p.file()
	if err != nil {
		return err
	}
	f, err := os.Open(source.path)
	if err != nil {
		return err
	}
	defer f.Close()

	if _, err := h.run(ctx, installTime, f, remoteScript, "upload", source.sum); err != nil {
		return fmt.Errorf("uploading %s: %w", p.name, err)
	}

	return nil
}

// installUploaded installs the payload that the host has received, and waits for its daemon.
func (r *release) installUploaded(ctx context.Context, h *host, p *payload) error {
	source, err := p.file()
	if err != nil {
		return err
	}
	if _, err := h.run(ctx, installTime, nil, remoteScript, "install_package", p.kind, source.sum); err != nil {
		return fmt.Errorf("installing %s: %w", p.name, err)
	}

	return Await(ctx, daemonTime, func(ctx context.Context) error {
		if err := h.askDaemon(ctx); err != nil {
			return fmt.Errorf("the daemon does not answer; see `journalctl -u skep` there: %w", err)
		}
		if !r.sameBuild(h.build) {
			return fmt.Errorf("the daemon of skep %s still runs: restart it", describe(h.build))
		}
		return nil
	})
}
