package git

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/pktline"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/capability"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/sideband"

	"github.com/skep-dev/skep/internal/cluster"
)

// maxRefs limits the bytes of a server's list of references. It has about 70 for each branch, tag and pull request.
const maxRefs = 16 << 20

// Remote is a repository with what reads it.
type Remote struct {
	URL    URL
	Access cluster.GitAccess
	// PublicOnly refuses private addresses. It is for URLs that no admin has written.
	PublicOnly bool
}

// NewRemote returns the repository at the URL of access.
func NewRemote(access cluster.GitAccess) (Remote, error) {
	u, err := ParseURL(access.URL)
	return Remote{URL: u, Access: access}, err
}

// Branches is what a repository has.
type Branches struct {
	Commits map[string]string // by branch
	Default string            // empty if the server does not name one
}

// List returns the branches of a repository. A refusal of the deploy key is errdefs.ErrPermissionDenied.
func List(ctx context.Context, access cluster.GitAccess) (Branches, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, err := NewRemote(access)
	if err != nil {
		return Branches{}, err
	}
	s, err := r.Open(ctx)
	if err != nil {
		return Branches{}, err
	}
	if !r.URL.IsHTTP() {
		_, _ = s.ask(pktline.FlushPkt) // asks for nothing, so that the server logs no error
	}
	return s.Branches(), nil
}

// exchange is a connection to git-upload-pack. It ends with the context that has opened it.
type exchange struct {
	greeting io.Reader
	ask      func(request []byte) (answer io.Reader, err error)
}

// Session is a connection on which the server has listed its references.
type Session struct {
	exchange
	refs *packp.AdvRefs
}

// Open connects to the repository, until ctx ends.
func (r Remote) Open(ctx context.Context) (*Session, error) {
	open := r.openHTTP
	if r.URL.Scheme == "ssh" {
		open = r.openSSH
	} else if r.URL.Scheme == "git" {
		open = r.openDaemon
	}
	x, err := open(ctx)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	s, list := &Session{x, packp.NewAdvRefs()}, &io.LimitedReader{R: x.greeting, N: maxRefs}
	switch err := s.refs.Decode(list); {
	case list.N == 0:
		return nil, fmt.Errorf("its list of branches and tags has more than %d MiB", maxRefs>>20)
	case errors.As(err, new(*packp.ErrUnexpectedData)):
		return nil, fmt.Errorf("the answer is not that of a repository with SHA-1 ids: %.300w", err)
	case err != nil && !errors.Is(err, packp.ErrEmptyAdvRefs):
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	return s, nil
}

// Branches returns the repository's own branches. Forges keep the pull requests of forks elsewhere.
func (s *Session) Branches() Branches {
	b := Branches{Commits: map[string]string{}}
	for ref, hash := range s.refs.References {
		if name, is := strings.CutPrefix(ref, "refs/heads/"); is {
			b.Commits[name] = hash.String()
		}
	}
	for _, link := range s.refs.Capabilities.Get(capability.SymRef) {
		if name, is := strings.CutPrefix(link, "HEAD:refs/heads/"); is {
			b.Default = name
		}
	}
	return b
}

// Fetch returns a pack with a commit and its files. If the server only gives out the tips of references and the commit
// is none, the pack has the whole history.
func (s *Session) Fetch(commit plumbing.Hash) (io.Reader, error) {
	req, offered := packp.NewUploadRequest(), s.refs.Capabilities
	for _, c := range []capability.Capability{
		capability.MultiACKDetailed, capability.Sideband64k, capability.OFSDelta, capability.Shallow, capability.NoProgress,
	} {
		if offered.Supports(c) {
			_ = req.Capabilities.Set(c) // only fails for one that needs an argument
		}
	}
	req.Wants = slices.Collect(maps.Values(s.refs.References))
	if slices.Contains(req.Wants, commit) || offered.Supports(capability.AllowReachableSHA1InWant) {
		if req.Wants = []plumbing.Hash{commit}; offered.Supports(capability.Shallow) {
			req.Depth = packp.DepthCommits(1)
		}
	}
	var request bytes.Buffer
	if err := cmp.Or(req.Encode(&request), pktline.NewEncoder(&request).EncodeString("done\n")); err != nil {
		return nil, err
	}
	answer, err := s.ask(request.Bytes())
	if err != nil {
		return nil, err
	}
	for lines := pktline.NewScanner(answer); !bytes.HasPrefix(lines.Bytes(), []byte("NAK")); {
		if !lines.Scan() {
			return nil, cmp.Or(lines.Err(), io.ErrUnexpectedEOF)
		}
	}
	if offered.Supports(capability.Sideband64k) {
		return sideband.NewDemuxer(sideband.Sideband64k, answer), nil
	}
	return answer, nil
}

func (r Remote) dialer() *net.Dialer {
	return &net.Dialer{Control: func(_, address string, _ syscall.RawConn) error {
		if at, _ := netip.ParseAddrPort(address); r.PublicOnly && !cluster.IsPublicAddr(at.Addr()) {
			return errors.New("the address is private")
		}
		return nil
	}}
}

// dial returns a connection to the server that is closed when ctx ends.
func (r Remote) dial(ctx context.Context) (net.Conn, error) {
	conn, err := r.dialer().DialContext(ctx, "tcp", r.URL.Server())
	if err == nil {
		context.AfterFunc(ctx, func() { conn.Close() })
	}
	return conn, err
}

// openDaemon connects to `git daemon`.
func (r Remote) openDaemon(ctx context.Context) (exchange, error) {
	conn, err := r.dial(ctx)
	if err != nil {
		return exchange{}, err
	}
	return overStream(conn, conn), pktline.NewEncoder(conn).Encodef("git-upload-pack %s\x00host=%s\x00", r.URL.Path, r.URL.Host)
}

func overStream(from io.Reader, to io.Writer) exchange {
	return exchange{from, func(request []byte) (io.Reader, error) {
		_, err := to.Write(request)
		return from, err
	}}
}
