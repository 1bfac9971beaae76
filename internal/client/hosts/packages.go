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
	"github.com/skep-dev/skep/internal/version"
)

// releaseKey is the public key that signs releases, in base64 of SSH's format. It is set at link time; see Makefile.
var releaseKey string

const (
	repositoryURL = "https://github.com/skep-dev/skep"
	releasesURL   = repositoryURL + "/releases/download/v"
	sumsFile      = "SHA256SUMS"
	sigNamespace  = "skep-release"

	maxSums      = 64 << 10
	maxPackage   = 1 << 30
	downloadTime = time.Hour
)

var sumLine = regexp.MustCompile(`^([0-9a-f]{64}) [ *](skep_([0-9]+\.[0-9]+\.[0-9]+)_[a-z0-9_.]+)$`)

// openSigned reads the checksums and verifies their signature.
func (p Packages) openSigned(ctx context.Context) (*release, error) {
	r := &release{from: cmp.Or(p.From, releasesURL+p.Version), sums: map[string]string{}}
	var sums, signature bytes.Buffer
	keys, err := p.keys()
	if err != nil && r.isURL() {
		return nil, err
	}
	if err := r.copy(ctx, &sums, sumsFile, maxSums); err != nil {
		return nil, errs.NotFoundf("no packages were found: %v\n--packages takes the folder that `make packages` writes, or its URL. "+
			"The bin/skep of `make build` installs itself, without --packages and --key", err)
	}
	if err != nil {
		return nil, err
	}
	if err := r.copy(ctx, &signature, sumsFile+".sig", maxSums); err != nil {
		return nil, fmt.Errorf("the packages are not signed: %w", err)
	}
	if r.signer, err = verify(sums.Bytes(), signature.Bytes(), keys); err != nil {
		return nil, errs.Deniedf("the signature of the packages in %s is bad: %v", r.from, err)
	}
	for line := range strings.Lines(sums.String()) {
		if commit, found := strings.CutPrefix(strings.TrimSpace(line), "# commit "); found {
			r.Commit = commit
		}
		if m := sumLine.FindStringSubmatch(strings.TrimSpace(line)); m != nil && (r.Version == "" || r.Version == m[3]) {
			r.sums[m[2]], r.Version = m[1], m[3]
		}
	}
	if r.Version == "" || p.From == "" && r.Version != p.Version { // against a downgrade: an old release has a valid signature too
		return nil, errs.NotFoundf("%s in %s lists no packages of skep %s", sumsFile, r.from, p.Version)
	}
	if version.TooOld(r.Version) {
		return nil, errs.Invalidf("%s has skep %s, and this skep installs only %s or later", r.from, r.Version, version.Oldest)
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

// packageFor returns the verified package for a host. A host keeps the kind that its package manager has installed.
func (r *release) packageFor(ctx context.Context, f *facts) (*payload, error) {
	kinds := []string{f.packager, "tar.gz"}
	switch f.installed {
	case "deb", "rpm":
		kinds = []string{f.installed}
	case "tar.gz":
		slices.Reverse(kinds)
	}
	prefix := "skep_" + r.Version + "_" + f.arch + "."
	for _, kind := range kinds {
		// A file in a folder must exist; one at a URL is assumed to.
		if _, err := os.Stat(filepath.Join(r.from, prefix+kind)); r.sums[prefix+kind] != "" && (err == nil || r.isURL()) {
			path, err := r.fetch(ctx, prefix+kind)
			if err != nil {
				return nil, err
			}
			return &payload{prefix + kind, kind, func() (file, error) { return file{path, r.sums[prefix+kind]}, nil }}, nil
		}
	}
	return nil, errs.NotFoundf("%s has no %s%s", r.from, prefix, cmp.Or(kinds...))
}

// fetch downloads a package if necessary, verifies it and returns its path.
func (r *release) fetch(ctx context.Context, name string) (string, error) {
	hash, path := sha256.New(), filepath.Join(r.from, name)
	var to io.Writer = hash
	if r.isURL() {
		path = filepath.Join(r.tmp, name)
		f, err := os.Create(path)
		if err != nil {
			return "", err
		}
		defer f.Close()
		to = io.MultiWriter(hash, f)
	}
	if err := r.copy(ctx, to, name, maxPackage); err != nil {
		return "", err
	}
	if hex.EncodeToString(hash.Sum(nil)) != r.sums[name] {
		return "", errs.Deniedf("%s in %s does not have the checksum that was signed", name, r.from)
	}
	return path, nil
}
