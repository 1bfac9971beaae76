package checkout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/config"
	"github.com/go-git/go-git/v5/plumbing/object"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/git"
)

// submodule writes the submodule at a path of src. As in git, one that .gitmodules lacks stays empty.
func (w *writer) submodule(ctx context.Context, src source, name string, commit plumbing.Hash) error {
	if w.left.Submodules--; w.left.Submodules < 0 {
		return fmt.Errorf("a commit may have %d submodules", w.limits.Submodules)
	}
	address, err := submoduleURL(src.tree, name)
	if err != nil || address == "" {
		return err
	}
	remotes, err := remotesFor(src.remote, address)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, remote := range remotes {
		s, openErr := remote.Open(ctx)
		if openErr == nil {
			_, err = w.repository(ctx, remote, s, commit, path.Join(src.dir, name))
			return err
		}
		err = errors.Join(err, fmt.Errorf("%s: %w", remote.URL.Origin(), openErr))
	}
	return err
}

// submoduleURL returns the URL that .gitmodules has for a path, or "".
func submoduleURL(tree *object.Tree, name string) (string, error) {
	file, err := tree.File(".gitmodules")
	if errors.Is(err, object.ErrFileNotFound) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	r, err := file.Reader()
	if err != nil {
		return "", err
	}
	defer r.Close()
	modules := config.New()
	if err := config.NewDecoder(io.LimitReader(r, 1<<20)).Decode(modules); err != nil {
		return "", fmt.Errorf(".gitmodules: %w", err)
	}
	for _, m := range modules.Section("submodule").Subsections {
		if path.Clean(m.Option("path")) == name && m.Option("update") != "none" {
			return m.Option("url"), nil
		}
	}
	return "", nil
}

// remotesFor returns the ways to a submodule, in the order in which to try them. On its parent's host it is read as the
// parent is. Any other server gets no credentials, and must be a public one with HTTPS.
func remotesFor(parent git.Remote, address string) ([]git.Remote, error) {
	if strings.HasPrefix(address, "./") || strings.HasPrefix(address, "../") {
		address = parent.URL.Origin() + path.Join("/", parent.URL.Path, address)
	}
	u, err := git.ParseURL(address)
	if err != nil {
		return nil, err
	}
	rooted := path.Join("/", u.Path)
	public := git.Remote{URL: git.URL{Scheme: "https", Host: u.Host, Port: "443", Path: rooted}, PublicOnly: true}
	if u.Host != parent.URL.Host {
		return []git.Remote{public}, nil
	}
	sibling := parent
	if sibling.URL.Path = rooted; !path.IsAbs(parent.URL.Path) {
		sibling.URL.Path = rooted[1:]
	}
	if u.Scheme != "https" || parent.URL.Scheme == "https" {
		return []git.Remote{sibling}, nil
	}
	// A deploy key need not open the public repositories of its forge.
	return []git.Remote{sibling, {URL: u, Access: cluster.GitAccess{CA: parent.Access.CA}}}, nil
}
