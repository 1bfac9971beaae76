package hosts

import (
	"archive/tar"
	"bufio"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/client/sshconn"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/version"
)

// programNames are the programs that `make build` writes.
var programNames = []string{"skep", "skepd"}

// ownPrograms returns the running program and the one beside it as a release.
func ownPrograms() (*release, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	steps := "\n\n  git clone " + repositoryURL + " && cd skep && make build\n  bin/skep " + typedArguments() + "\n"
	if runtime.GOOS != "linux" {
		return nil, errs.NotFoundf("this build of skep has no programs for Linux. Run this on a Linux computer with Go, such as the "+
			"first server (ssh -A):%s\nThen `skep node add ssh://USER@HOST` here gives you a context for the swarm", steps)
	}
	for _, name := range programNames {
		if info, err := os.Lstat(filepath.Join(filepath.Dir(self), name)); err != nil || !info.Mode().IsRegular() {
			return nil, errs.NotFoundf("this skep is a single program, as from `go install`, and lacks parts that servers need. Run:%s", steps)
		}
	}
	return &release{Build: version.Read(), from: filepath.Dir(self)}, nil
}

// typedArguments returns the arguments of this command, for a shell.
func typedArguments() string {
	plain, words := regexp.MustCompile(`^[\w@:/=,.+-]+$`), slices.Clone(os.Args[1:])
	for i, w := range words {
		if !plain.MatchString(w) {
			words[i] = sshconn.Quote(w)
		}
	}
	return strings.Join(words, " ")
}

// programDir returns the directory into which `make build` writes the programs of an architecture.
func (r *release) programDir(arch string) string {
	if arch == runtime.GOARCH {
		return r.from
	}
	return filepath.Join(r.from, arch)
}

// programsFor returns an archive of this computer's programs, which is packed when it is first needed.
func (r *release) programsFor(f *facts) (*payload, error) {
	if f.installed == "deb" || f.installed == "rpm" {
		return nil, errs.Conflictf("its skep is a .%s, which only a package can replace. In the clone, with any SSH key of yours, run:\n\n"+
			"  make packages ARCHS=%s DESKTOP= SIGNING_KEY=$HOME/.ssh/id_ed25519\n  bin/skep %s --packages dist\n",
			f.installed, f.arch, typedArguments())
	}
	dir, archive := r.programDir(f.arch), filepath.Join(r.tmp, strconv.Itoa(len(r.chosen)))
	if commit, _ := os.ReadFile(filepath.Join(dir, "commit")); dir != r.from && strings.TrimSpace(string(commit)) != r.Commit {
		return nil, errs.NotFoundf("it is an %s host, and %s has no programs of this commit. In the clone, run:\n\n"+
			"  make build && make build GOARCH=%[1]s\n  bin/skep %[3]s\n", f.arch, dir, typedArguments())
	}
	return &payload{"skep " + describe(r.Build), "tar.gz", sync.OnceValues(func() (file, error) {
		if err := pack(archive, dir); err != nil {
			return file{}, fmt.Errorf("packing the programs: %w", err)
		}
		sum, err := checksum(archive)
		return file{archive, sum}, err
	})}, nil
}

// pack writes the programs in dir to an archive like that of a release.
func pack(path, dir string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	buffer := bufio.NewWriterSize(f, 1<<20)
	zip, _ := gzip.NewWriterLevel(buffer, gzip.BestSpeed) // fails only for an invalid level
	archive := tar.NewWriter(zip)
	for _, name := range programNames {
		program, err := os.ReadFile(filepath.Join(dir, name))
		if err == nil {
			err = archive.WriteHeader(&tar.Header{Name: "skep/" + name, Mode: 0o755, Size: int64(len(program)), ModTime: time.Unix(1, 0)})
		}
		if err == nil {
			_, err = archive.Write(program)
		}
		if err != nil {
			return err
		}
	}
	return cmp.Or(archive.Close(), zip.Close(), buffer.Flush())
}

func checksum(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	hash := sha256.New()
	_, err = io.Copy(hash, f)
	return hex.EncodeToString(hash.Sum(nil)), err
}
