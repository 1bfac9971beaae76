package hosts

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"github.com/skep-dev/skep/internal/errs"
)

// releaseKey is the public key that signs releases, in base64 of SSH's format. It is set at link time; see Makefile.
var releaseKey string

const (
	releasesURL  = "https://github.com/skep-dev/skep/releases/download/v"
	sumsFile     = "SHA256SUMS"
	sigNamespace = "skep-release"

	maxSums      = 64 << 10
	maxPackage   = 1 << 30
	downloadTime = time.Hour
)

// Packages says where packages come from.
type Packages struct {
	// From is a folder or a URL. If it is empty, the published release of Version is used.
	From    string
	Version string
	// KeyFile has the SSH public keys of which one must have signed the checksums. If it is empty, the key of this
	// program's release is used.
	KeyFile string
}

// release is a set of packages whose checksums are signed.
type release struct {
	from    string
	version string
	signer  string            // fingerprint
	sums    map[string]string // by the names of the files
	files   map[string]string // the paths of the packages that have been verified, by their names
	tmp     string            // for downloads
}

var sumLine = regexp.MustCompile(`^([0-9a-f]{64}) [ *](skep_([0-9]+\.[0-9]+\.[0-9]+)_[a-z0-9_.]+)$`)

// open reads the checksums and verifies their signature. The caller closes the result.
func (p Packages) open(ctx context.Context) (*release, error) {
	keys, err := p.keys()
	if err != nil {
		return nil, err
	}
	r := &release{from: cmp.Or(p.From, releasesURL+p.Version), sums: map[string]string{}, files: map[string]string{}}
	var sums, signature bytes.Buffer
	if err := r.copy(ctx, &sums, sumsFile, maxSums); err != nil {
		return nil, err
	}
	if err := r.copy(ctx, &signature, sumsFile+".sig", maxSums); err != nil {
		return nil, fmt.Errorf("the packages are not signed: %w", err)
	}
	if r.signer, err = verify(sums.Bytes(), signature.Bytes(), keys); err != nil {
		return nil, errs.Deniedf("the signature of the packages in %s is bad: %v", r.from, err)
	}
	for line := range strings.Lines(sums.String()) {
		if m := sumLine.FindStringSubmatch(strings.TrimSpace(line)); m != nil && (r.version == "" || r.version == m[3]) {
			r.sums[m[2]], r.version = m[1], m[3]
		}
	}
	if r.version == "" || p.From == "" && r.version != p.Version { // against a downgrade: an old release has a valid signature too
		return nil, errs.NotFoundf("%s in %s lists no packages of skep %s", sumsFile, r.from, p.Version)
	}
	return r, nil
}

// keys returns the keys that are trusted.
func (p Packages) keys() (keys []ssh.PublicKey, err error) {
	if p.KeyFile == "" {
		raw, _ := base64.StdEncoding.DecodeString(releaseKey)
		key, err := ssh.ParsePublicKey(raw)
		if err != nil {
			return nil, errs.Invalidf("this build of skep knows no key of releases: name the public key that has signed the packages with --key")
		}
		return []ssh.PublicKey{key}, nil
	}
	f, err := os.Open(p.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("--key: %w", err)
	}
	defer f.Close()
	rest, err := io.ReadAll(io.LimitReader(f, maxSums))
	for rest = bytes.TrimPrefix(rest, []byte("\ufeff")); err == nil; {
		var key ssh.PublicKey
		if key, _, _, rest, err = ssh.ParseAuthorizedKey(rest); err == nil {
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return nil, errs.Invalidf("--key: %s has no SSH public key (ssh-ed25519 …)", p.KeyFile)
	}
	return keys, nil
}

// verify checks a signature of `ssh-keygen -Y sign`, and returns the fingerprint of its key.
func verify(message, armored []byte, keys []ssh.PublicKey) (signer string, err error) {
	sig, err := sshsig.Unarmor(armored)
	if err != nil {
		return "", err
	}
	signer = ssh.FingerprintSHA256(sig.PublicKey)
	i := slices.IndexFunc(keys, func(k ssh.PublicKey) bool { return bytes.Equal(k.Marshal(), sig.PublicKey.Marshal()) })
	if i < 0 {
		return "", fmt.Errorf("it is made by the key %s, not by %s", signer, ssh.FingerprintSHA256(keys[0]))
	}
	if err := sshsig.Verify(bytes.NewReader(message), sig, keys[i], sig.HashAlgorithm, sigNamespace); err != nil {
		return "", fmt.Errorf("it is not one of this %s: %w", sumsFile, err)
	}
	return signer, nil
}

func (r *release) close() { os.RemoveAll(r.tmp) }

func (r *release) isURL() bool {
	return strings.HasPrefix(r.from, "https://") || strings.HasPrefix(r.from, "http://")
}

// copy writes a file of the release to w.
func (r *release) copy(ctx context.Context, w io.Writer, name string, limit int64) error {
	ctx, cancel := context.WithTimeout(ctx, downloadTime)
	defer cancel()
	body, err := r.openFile(ctx, name)
	if err != nil {
		return err
	}
	defer body.Close()
	n, err := io.Copy(w, io.LimitReader(body, limit+1))
	if n > limit {
		err = errors.New("it is too large")
	}
	if err != nil {
		return fmt.Errorf("%s in %s: %w", name, r.from, err)
	}
	return nil
}

func (r *release) openFile(ctx context.Context, name string) (io.ReadCloser, error) {
	if !r.isURL() {
		return os.Open(filepath.Join(r.from, name))
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(r.from, "/")+"/"+name, nil)
	if err != nil {
		return nil, err
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.ResponseHeaderTimeout, transport.DisableKeepAlives, transport.DisableCompression = apiTime, true, true
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("%s: status %d", req.URL.Redacted(), resp.StatusCode)
	}
	return resp.Body, nil
}

// packageFor returns the name of the package for a host. A host keeps the kind that its package manager has installed.
func (r *release) packageFor(f *facts) (string, error) {
	kinds := []string{f.packager, "tar.gz"}
	switch f.installed {
	case "deb", "rpm":
		kinds = []string{f.installed}
	case "tar.gz":
		slices.Reverse(kinds)
	}
	prefix := "skep_" + r.version + "_" + f.arch + "."
	for _, kind := range kinds {
		// A file in a folder must exist; one at a URL is assumed to.
		if _, err := os.Stat(filepath.Join(r.from, prefix+kind)); r.sums[prefix+kind] != "" && (err == nil || r.isURL()) {
			return prefix + kind, nil
		}
	}
	return "", errs.NotFoundf("%s has no %s%s", r.from, prefix, cmp.Or(kinds...))
}

// fetch downloads a package if necessary, and verifies it.
func (r *release) fetch(ctx context.Context, name string) (err error) {
	if r.files[name] != "" {
		return nil
	}
	hash, path := sha256.New(), filepath.Join(r.from, name)
	var to io.Writer = hash
	if r.isURL() {
		if r.tmp == "" {
			if r.tmp, err = os.MkdirTemp("", "skep-packages-"); err != nil {
				return err
			}
		}
		path = filepath.Join(r.tmp, name)
		f, err := os.Create(path)
		if err != nil {
			return err
		}
		defer f.Close()
		to = io.MultiWriter(hash, f)
	}
	if err := r.copy(ctx, to, name, maxPackage); err != nil {
		return err
	}
	if hex.EncodeToString(hash.Sum(nil)) != r.sums[name] {
		return errs.Deniedf("%s in %s does not have the checksum that was signed", name, r.from)
	}
	r.files[name] = path
	return nil
}

// install installs a package that has been fetched, and waits for its daemon.
func (r *release) install(ctx context.Context, h *host, name string) error {
	f, err := os.Open(r.files[name])
	if err != nil {
		return err
	}
	defer f.Close()
	kind := strings.TrimPrefix(name, "skep_"+r.version+"_"+h.arch+".")
	if _, err := h.run(ctx, installTime, f, remoteScript, "install_package", kind, r.sums[name]); err != nil {
		return fmt.Errorf("installing %s: %w", name, err)
	}
	return Await(ctx, daemonTime, func(ctx context.Context) error {
		if err := h.askDaemon(ctx); err != nil {
			return fmt.Errorf("the daemon does not answer; see `journalctl -u skep` there: %w", err)
		}
		if h.version != r.version {
			return fmt.Errorf("the daemon of skep %s still runs: restart it", h.version)
		}
		return nil
	})
}
