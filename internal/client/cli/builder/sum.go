package builder

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/tonistiigi/fsutil"

	"github.com/skep-dev/skep/internal/api/compose"
)

// Sum returns a checksum of a build's options and files, which is the same in every clone. It returns "" for a build whose
// result does not depend on local files alone: one that skips the cache, pulls, or has a remote context.
func (ForStacks) Sum(ctx context.Context, b *compose.Build) (string, error) {
	if b.NoCache || b.Pull || len(b.NoCacheStages) > 0 || remoteContext.MatchString(b.Context) {
		return "", nil
	}
	if _, err := directory(b.Context); err != nil {
		return "", fmt.Errorf("the context of its build: %w", err)
	}
	file, text := b.Dockerfile, []byte(b.Inline)
	if file == "" {
		file = defaultDockerfile(b.Context)
	}
	if b.Inline == "" {
		var err error
		if text, err = os.ReadFile(file); err != nil {
			return "", err
		}
	}
	h := sha256.New()
	fmt.Fprintf(h, "%q %q %q %q %q %q %q %q %q\n", text, b.Target, b.Network, b.Provenance, b.SBOM, b.Args, b.Labels, b.Hosts, b.Tags)
	fmt.Fprintln(h, b.Image)
	ignored, err := ignorePatterns(b)
	if err != nil {
		return "", err
	}
	if err := sumFiles(ctx, h, b.Context, ignored); err != nil {
		return "", err
	}
	for _, c := range b.Contexts {
		name, dir, _ := strings.Cut(c, "=")
		if !filepath.IsAbs(dir) { // an image or a URL
			return "", nil
		}
		fmt.Fprintf(h, "context %q\n", name)
		ignored, err := readIgnored(filepath.Join(dir, ".dockerignore"))
		if err != nil {
			return "", err
		}
		if err := sumFiles(ctx, h, dir, ignored); err != nil {
			return "", err
		}
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}

// sumFiles writes the names, modes and contents of a context to h. It skips .git, and what the patterns match.
func sumFiles(ctx context.Context, h io.Writer, dir string, ignored []string) error {
	all, err := directory(dir)
	if err != nil {
		return err
	}
	files, err := fsutil.NewFilterFS(all, &fsutil.FilterOpt{ExcludePatterns: append(ignored, ".git")})
	if err != nil {
		return err
	}
	err = files.Walk(ctx, "", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return sumFile(h, dir, path)
	})
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: list it in .dockerignore if the image does not need it", err)
	}
	return err
}

func sumFile(h io.Writer, dir, path string) error {
	full := filepath.Join(dir, path)
	info, err := os.Lstat(full)
	if err != nil {
		return err
	}
	target, _ := os.Readlink(full) // "" unless it is a link
	fmt.Fprintf(h, "%q %v %q\n", filepath.ToSlash(path), info.Mode(), target)
	if !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(full)
	if err != nil {
		return err
	}
	defer f.Close()
	fmt.Fprintln(h, info.Size())
	_, err = io.Copy(h, f)
	return err
}
