// Package filebatch sends the files of a build context in batches. BuildKit's protocol sends a message
// for each file and waits for an answer, which costs more CPU than reading the files. The command line
// offers this protocol to the daemon beside BuildKit's own.
package filebatch

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/filesync"
	"github.com/tonistiigi/fsutil"
	"github.com/tonistiigi/fsutil/types"
	"google.golang.org/grpc"
)

const (
	batchSize = 64 << 10               // bytes at which a batch is sent at once
	maxDelay  = 200 * time.Microsecond // how long a packet waits for others
)

// filesService is what a client offers in its session: BuildKit's DiffCopy, with packets sent in batches. Identify sets
// Devmajor and Devminor of regular files.
var filesService = service("skep.build.v2.Files")

func service(name string) *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: name, HandlerType: (*filesync.FileSyncServer)(nil),
		Streams: []grpc.StreamDesc{{StreamName: "DiffCopy", Handler: serve, ServerStreams: true, ClientStreams: true}},
	}
}

// identifier is a file system whose changes can be detected even if a file's size and modification time are
// the same. Identify stores a regular file's identity in Devmajor and Devminor, which only devices use
// otherwise.
type identifier interface {
	Identify(path string, s *types.Stat)
}

// Directory is a directory that outlives the build. It identifies a file by change time and inode, except on Windows.
type Directory struct {
	fsutil.FS
	Root string
}

// NewProvider returns a session attachable that serves directories in batches. Their files are owned by root, as
// with BuildKit's client.
func NewProvider(all map[string]fsutil.FS) (session.Attachable, error) {
	dirs := filesync.StaticDirSource{}
	for name, dir := range all {
		identify := func(string, *types.Stat) {}
		if d, ok := dir.(identifier); ok {
			identify = d.Identify
		}

		giveToRoot := func(path string, s *types.Stat) fsutil.MapResult {
			s.Uid, s.Gid = 0, 0
			identify(path, s)
			return fsutil.MapResultKeep
		}

		ownedByRoot, err := fsutil.NewFilterFS(dir, &fsutil.FilterOpt{Map: giveToRoot})
		if err != nil {
			return nil, err
		}
		dirs[name] = ownedByRoot
	}

	return offer{filesync.NewFSSyncProvider(dirs)}, nil
}

// offer serves directories as filesService.
type offer struct{ files session.Attachable }

func (o offer) Register(s *grpc.Server) { s.RegisterService(filesService, o.files) }

func serve(files any, s grpc.ServerStream) error {
	raw := &grpc.GenericServerStream[types.Packet, types.Packet]{ServerStream: s}
	p := New(raw)
	return errors.Join(files.(filesync.FileSyncServer).DiffCopy(batchedCall{raw, p}), p.Flush())
}

// batchedCall is a DiffCopy call whose packets are sent in batches.
type batchedCall struct {
	filesync.FileSync_DiffCopyServer
	batches *Stream
}

func (s batchedCall) SendMsg(m any) error { return s.batches.SendMsg(m) }
func (s batchedCall) RecvMsg(m any) error { return s.batches.RecvMsg(m) }

// Open starts a DiffCopy call to a client, in batches if the client supports them, or else with BuildKit's
// protocol. The caller must call Flush after its last send. end closes the sending side of the stream.
func Open(ctx context.Context, c session.Caller) (_ *Stream, end func() error, err error) {
	stream := &filesService.Streams[0]
	if method := session.MethodURL(filesService.ServiceName, stream.StreamName); c.Supports(method) {
		s, err := c.Conn().NewStream(ctx, stream, method, grpc.ForceCodec(codec{}))
		if err != nil {
			return nil, nil, err
		}
		return New(s), s.CloseSend, nil
	}
	s, err := filesync.NewFileSyncClient(c.Conn()).DiffCopy(ctx, grpc.ForceCodec(codec{}))
	if err != nil {
		return nil, nil, err
	}
	return &Stream{grpcStream: s, unbatched: true}, s.CloseSend, nil
}

// codec uses the packets' generated code. It is faster than gRPC's codec, and accepts file names that are not
// valid UTF-8.
type codec struct{}

func (codec) Marshal(m any) ([]byte, error)     { return m.(*types.Packet).MarshalVT() }
func (codec) Unmarshal(raw []byte, m any) error { return m.(*types.Packet).UnmarshalVT(raw) }
func (codec) Name() string                      { return "proto" }

// grpcStream is one end of a gRPC stream.
type grpcStream interface {
	Context() context.Context
	SendMsg(any) error
	RecvMsg(any) error
}

// Stream is an end of a stream of *types.Packet, as fsutil uses it: one goroutine
// receives, others send.
type Stream struct {
	grpcStream
	unbatched bool // the other end does not support batches

	mu      sync.Mutex
	pending []byte      // the batch that is not sent yet: each packet follows its size as a varint
	timer   *time.Timer // flushes the pending batch
	err     error       // the first send error

	rest []byte // the unread part of the last batch
}

// New returns a Stream that sends and receives batches on s.
func New(s grpcStream) *Stream { return &Stream{grpcStream: s} }

// SendMsg adds a packet to the batch, which is sent when it is full or after maxDelay.
func (s *Stream) SendMsg(m any) error {
	if s.unbatched {
		return s.grpcStream.SendMsg(m)
	}
	p := m.(*types.Packet)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return s.err
	}
	size, first := p.SizeVT(), len(s.pending) == 0
	s.pending = binary.AppendUvarint(s.pending, uint64(size))
	at := len(s.pending)
	s.pending = append(s.pending, make([]byte, size)...)
	if _, err := p.MarshalToSizedBufferVT(s.pending[at:]); err != nil {
		return err
	}
	switch {
	case len(s.pending) >= batchSize:
		return s.flush()
	case s.timer == nil:
		s.timer = time.AfterFunc(maxDelay, func() { _ = s.Flush() }) // the next SendMsg returns the error
	case first: // the first packet of a batch starts the delay
		s.timer.Reset(maxDelay)
	}
	return nil
}

// Flush sends the pending batch.
func (s *Stream) Flush() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.flush()
}

func (s *Stream) flush() error {
	if s.err == nil && len(s.pending) > 0 {
		s.err = s.grpcStream.SendMsg(&types.Packet{Data: s.pending})
		s.pending = s.pending[:0]
	}
	return s.err
}

var errTruncated = errors.New("a batch of the build context is truncated")

// RecvMsg receives a packet.
func (s *Stream) RecvMsg(m any) error {
	if s.unbatched {
		return s.grpcStream.RecvMsg(m)
	}
	for len(s.rest) == 0 {
		var batch types.Packet
		if err := s.grpcStream.RecvMsg(&batch); err != nil {
			return err
		}
		s.rest = batch.Data
	}
	size, n := binary.Uvarint(s.rest)
	if n <= 0 || size > uint64(len(s.rest)-n) {
		return errTruncated
	}
	next := s.rest[n:][:size]
	s.rest = s.rest[n:][size:]
	return m.(*types.Packet).UnmarshalVT(next)
}
