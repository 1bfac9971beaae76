package checkout

import (
	"cmp"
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

// submodule writes the submodule at a path of src, or records it as missing. As in git, one that .gitmodules lacks
// is just empty.
func (w *writer) submodule(ctx context.Context, src source, name string, commit plumbing.Hash) error {
	if w.left.Submodules--; w.left.Submodules < 0 {
		return fmt.Errorf("a commit may have %d submodules", w.limits.Submodules)
	}
	address, err := submoduleURL(src.tree, name)
	if err == nil && address == "" {
		return nil
	}
	dir := path.Join(src.dir, name)
	remotes, urlErr := remotesFor(src.remote, address)
	if err := cmp.Or(err, urlErr); err != nil {
		w.missing[dir] = fmt.Sprintf("the submodule %s cannot be read (%.300v): correct .gitmodules", dir, err)
		return nil
	}
	var temporary, permanent error
	for _, remote := range remotes {
		entries := w.left.Entries
		switch _, err := w.repository(ctx, remote, target{commit: commit}, dir); {
		case errors.Is(err, errNoCommit):
			w.missing[dir] = fmt.Sprintf("the repository of the submodule %s lacks the commit %.7s: push it there", dir, commit)
			return nil
		case !errors.Is(err, ErrDownload) || w.left.Entries < entries: // after writing began, a nested submodule has failed
			return err
		case git.IsPermanent(err):
			permanent = cmp.Or(permanent, fmt.Errorf("%s: %w", remote.URL.Origin(), err))
		default:
			temporary = fmt.Errorf("%s: %w", remote.URL.Origin(), err)
		}
	}
	if temporary != nil {
		return temporary
	}
	w.missing[dir] = fmt.Sprintf("the submodule %s cannot be read (%v): it must be public, "+
		"or on the repository's host and readable with the same key or token", dir, permanent)
	return nil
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
