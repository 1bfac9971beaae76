package share

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/nodeapi"
)

const (
	maxHeader   = 4 << 10
	maxMessage  = 300     // bytes of an error that are read
	minProgress = 1 << 20 // bytes before a lost connection that count as progress; containerd buffers less
)

// peer reads the blobs of one image from another node.
type peer struct {
	nodeapi.ImagePeer
	image     digest.Digest
	transport *http.Transport
	cutMidway atomic.Bool // a connection was lost after it had brought a part of a layer
}

func (s *Service) newPeer(node nodeapi.ImagePeer, image digest.Digest) *peer {
	return &peer{ImagePeer: node, image: image, transport: &http.Transport{
		DisableCompression: true, MaxResponseHeaderBytes: maxHeader,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := s.Dial(ctx, node.NodeID, node.Addr)
			if err != nil {
				return nil, err
			}
			return stallConn{conn}, nil
		},
	}}
}

// open implements image.BlobSource.
func (p *peer) open(ctx context.Context, blob digest.Digest, offset int64) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://node/%s/%s/%d", p.image, blob, offset), nil)
	if err != nil {
		return nil, err
	}
	resp, err := p.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxMessage))
		return nil, fmt.Errorf("it answers %q", bytes.TrimSpace(text))
	}
	if blob == p.image { // the index or manifest is not resumed, so a part of it is no progress
		return resp.Body, nil
	}
	return &blobBody{ReadCloser: resp.Body, ctx: ctx, peer: p}, nil
}

// blobBody is the body of a blob. It sets its peer's cutMidway if it fails after more than minProgress bytes.
type blobBody struct {
	io.ReadCloser
	ctx  context.Context
	peer *peer
	read int64
}

func (b *blobBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	// Neither the end of the blob nor a cancellation is a lost connection.
	if b.read += int64(n); err != nil && err != io.EOF && b.ctx.Err() == nil && b.read > minProgress {
		b.peer.cutMidway.Store(true)
	}
	return n, err
}

// stallConn ends reads that get nothing for stallTime.
type stallConn struct{ net.Conn }

func (c stallConn) Read(p []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(stallTime))
	return c.Conn.Read(p)
}
