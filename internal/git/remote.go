package git

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/pktline"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/capability"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/sideband"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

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

// List returns the branches and tags of a repository. A refusal of the deploy key is errdefs.ErrPermissionDenied.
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
	refs, err := readRefs(x.greeting)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	return &Session{x, refs}, nil
}

// History is where to look for a commit if the server only gives out the tips of references.
type History struct {
	Branch string // If the repository has no such branch, all references are used.
	Depth  int    // If Depth is zero, the number of commits is not limited.
	// Parents asks for the parents of the commit too, wherever it is found.
	Parents bool
}

// wants returns the objects to ask for to get a commit, and the depth of their history, which is zero for no limit. It
// uses the branch and depth of h only if the commit is not the tip of a reference, and the server gives out only tips.
func (s *Session) wants(commit plumbing.Hash, h History) (objects []plumbing.Hash, depth int) {
	depth = 1
	if h.Parents {
		depth = 2
	}

	for ref, tip := range s.refs.References {
		if s.commitOf(ref) == commit {
			return []plumbing.Hash{tip}, depth
		}
	}
	if s.refs.Capabilities.Supports(capability.AllowReachableSHA1InWant) {
		return []plumbing.Hash{commit}, depth
	} else if tip, found := s.refs.References["refs/heads/"+h.Branch]; found {
		return []plumbing.Hash{tip}, h.Depth
	}
	return slices.Collect(maps.Values(s.refs.References)), h.Depth
}

// Fetch returns a pack with a commit and its files, or else with a history that may have them. If the server says that
// it lacks the commit, the error is errdefs.ErrNotFound.
func (s *Session) Fetch(commit plumbing.Hash, h History) (io.Reader, error) {
	req, offered := packp.NewUploadRequest(), s.refs.Capabilities
	for _, c := range []capability.Capability{
		capability.MultiACKDetailed, capability.Sideband64k, capability.OFSDelta, capability.Shallow, capability.NoProgress,
	} {
		if offered.Supports(c) {
			_ = req.Capabilities.Set(c) // only fails for one that needs an argument
		}
	}
	wants, depth := s.wants(commit, h)
	if len(wants) == 0 {
		return nil, errs.NotFoundf("the repository is empty")
	}
	if req.Wants = wants; offered.Supports(capability.Shallow) {
		req.Depth = packp.DepthCommits(depth)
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
			return nil, scanError(lines)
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
			return errs.Invalidf("the address is private")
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
