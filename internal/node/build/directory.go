package build

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/moby/buildkit/cache"
	"github.com/moby/buildkit/cache/contenthash"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/snapshot"
	"github.com/moby/buildkit/solver"
	"github.com/moby/buildkit/source"
	"github.com/moby/buildkit/source/local"
	"github.com/moby/buildkit/util/progress"
	"github.com/tonistiigi/fsutil"
	"github.com/tonistiigi/fsutil/types"
	"google.golang.org/grpc/metadata"

	"github.com/skep-dev/skep/internal/api/filebatch"
	"github.com/skep-dev/skep/internal/ident"
)

// directories is the BuildKit source for clients' directories. The daemon keeps a copy of each, and the
// client lists all files in every build. BuildKit's local source compares the copy with the listing file by
// file; this one stores a checksum of the listing with the copy, and reuses the copy if the checksum is the
// same.
type directories struct {
	source.Source // BuildKit's local source
	cache         cache.Accessor
	salt          string // of checksums; random for each daemon process: after a power cut a copy may be incomplete
}

func newDirectories(c cache.Accessor) (directories, error) {
	s, err := local.NewSource(local.Opt{CacheAccessor: c})
	return directories{s, c, ident.New()}, err
}

func (d directories) Resolve(ctx context.Context, id source.Identifier, sessions *session.Manager, v solver.Vertex) (source.SourceInstance, error) {
	instance, err := d.Source.Resolve(ctx, id, sessions, v)
	localID, ok := id.(*local.LocalIdentifier)
	// BuildKit's local source handles transfers of metadata only, and caches with remapped user ids.
	if err != nil || !ok || localID.MetadataOnly || d.cache.IdentityMapping() != nil {
		return instance, err
	}
	return &directory{instance, localID, sessions, d}, nil
}

// directory is one directory of a client in one build.
type directory struct {
	source.SourceInstance // BuildKit's local source
	localID               *local.LocalIdentifier
	sessions              *session.Manager
	dirs                  directories
}

// sessionTime is how long a build waits for its client's session.
const sessionTime = 5 * time.Second

// Snapshot returns the directory as the client has it now.
func (d *directory) Snapshot(ctx context.Context, job solver.JobContext) (ref cache.ImmutableRef, err error) {
	if d.localID.SessionID != "" {
		waitCtx, cancel := context.WithTimeout(ctx, sessionTime)
		defer cancel()
		if c, err := d.sessions.Get(waitCtx, d.localID.SessionID, false); err == nil {
			return d.snapshotFrom(ctx, c)
		}
	}
	err = d.sessions.Any(ctx, job.Session(), func(ctx context.Context, _ string, c session.Caller) error {
		ref, err = d.snapshotFrom(ctx, c)
		return err
	})
	return ref, err
}

// The metadata keys of a copy: its owner, under the key that BuildKit's local source uses, and the checksum
// of its file listing.
const (
	keyOwner      = "local.sharedKey"
	keyListingSum = "skep.told"
)

// snapshotFrom returns a copy of the directory of the client c: an unchanged earlier one, or an updated one.
func (d *directory) snapshotFrom(ctx context.Context, c session.Caller) (_ cache.ImmutableRef, err error) {
	owner := d.localID.Name + ":" + d.localID.SharedKeyHint + ":" + c.SharedKey()
	copies, err := d.dirs.cache.Search(ctx, keyOwner+":"+owner, false)
	if err != nil {
		return nil, err
	}
	callCtx, cancel := context.WithCancel(metadata.NewOutgoingContext(c.Context(ctx), d.requestMetadata()))
	defer cancel()
	stream, end, err := filebatch.Open(callCtx, c)
	if err != nil {
		return nil, err
	}
	in := &fileStream{Stream: stream, sum: sha256.New(), show: showTransfer(ctx, d.localID.Name)}
	in.sum.Write([]byte(d.dirs.salt))
	defer in.show(0, true)
	// Reading the listing first only helps if files are compared by their metadata, and a copy has a checksum to match.
	if d.localID.Differ == fsutil.DiffMetadata && slices.ContainsFunc(copies, func(m cache.RefMetadata) bool { return m.GetString(keyListingSum) != "" }) {
		if err := in.readListing(); err != nil {
			return nil, err
		}
		if ref := d.findUnchanged(ctx, copies, in.listingSum); ref != nil {
			if err := errors.Join(in.finish(), end()); err != nil {
				return nil, errors.Join(err, ref.Release(context.WithoutCancel(ctx)))
			}
			return ref, nil
		}
	}
	ref, err := d.update(ctx, owner, copies, in)
	if err != nil {
		return nil, errors.Join(err, stream.Flush()) // Flush sends the error to the client
	}
	return ref, end()
}

// requestMetadata returns the gRPC metadata that tells a BuildKit client which files to send.
func (d *directory) requestMetadata() metadata.MD {
	all := metadata.MD{"dir-name": {d.localID.Name}}
	for k, v := range map[string][]string{"include-patterns": d.localID.IncludePatterns, "exclude-patterns": d.localID.ExcludePatterns,
		"followpaths": d.localID.FollowPaths} {
		if v != nil {
			all[k] = v
		}
	}
	// Values of gRPC metadata must be ASCII. Others are escaped, and marked with a second key, KEY-encoded.
	for k, v := range maps.Clone(all) {
		if !strings.ContainsFunc(strings.Join(v, ""), func(r rune) bool { return r > unicode.MaxASCII }) {
			continue
		}
		all[k], all[k+"-encoded"] = make([]string, len(v)), []string{"1"}
		for i, s := range v {
			all[k][i] = url.QueryEscape(s)
		}
	}
	return all
}

// findUnchanged returns the copy whose listing has this checksum, or nil. Other builds may use it
// concurrently, since a copy in use is never changed.
func (d *directory) findUnchanged(ctx context.Context, copies []cache.RefMetadata, listingSum string) cache.ImmutableRef {
	for _, m := range copies {
		if listingSum == "" || m.GetString(keyListingSum) != listingSum {
			continue
		}
		ref, err := d.dirs.cache.Get(ctx, m.ID(), nil)
		if err != nil {
			continue // another build is changing it
		}
		if m.GetString(keyListingSum) == listingSum {
			return ref
		}
		_ = ref.Release(context.WithoutCancel(ctx)) // another build has changed it meanwhile
	}
	return nil
}

// update creates a copy of the directory. It reuses an earlier copy if one is free.
func (d *directory) update(ctx context.Context, owner string, copies []cache.RefMetadata, in *fileStream) (_ cache.ImmutableRef, err error) {
	var copied cache.MutableRef
	for _, m := range copies {
		if copied, err = d.dirs.cache.GetMutable(ctx, m.ID()); err == nil { // fails if the copy is in use
			in.restore(copied.GetString(keyFiles))
			break
		}
	}
	if copied == nil {
		copied, err = d.dirs.cache.New(ctx, nil, nil, cache.CachePolicyRetain, cache.WithRecordType(client.UsageRecordTypeLocalSource),
			cache.WithDescription("local source for "+d.localID.Name))
		if err != nil {
			return nil, err
		}
	}
	defer func() {
		if err != nil { // the content of the copy is unknown
			err = errors.Join(err, copied.SetCachePolicyDefault())
			contenthash.ClearCacheContext(copied)
			err = errors.Join(err, copied.Release(context.WithoutCancel(ctx)))
		}
	}()
	setMeta := func(key, value string) error {
		if copied.GetString(key) == value {
			return nil
		}
		return copied.SetString(key, value, "")
	}
	// While the copy changes, no other build may take it for unchanged.
	if err := errors.Join(setMeta(keyListingSum, ""), setMeta(keyFiles, "")); err != nil {
		return nil, err
	}
	if err := d.receive(ctx, copied, in); err != nil {
		return nil, err
	}
	if d.localID.Differ == fsutil.DiffMetadata {
		if err := errors.Join(setMeta(keyListingSum, in.listingSum), setMeta(keyFiles, in.encode())); err != nil {
			return nil, err
		}
	}
	if copied.GetString(keyOwner) != owner {
		if err := copied.SetString(keyOwner, owner, keyOwner+":"+owner); err != nil {
			return nil, err
		}
	}
	return copied.Commit(ctx)
}

// receive fetches the files that differ from the copy.
func (d *directory) receive(ctx context.Context, to cache.MutableRef, in *fileStream) (err error) {
	mounts, err := to.Mount(ctx, false, nil)
	if err != nil {
		return err
	}
	mounted := snapshot.LocalMounter(mounts)
	dir, err := mounted.Mount()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, mounted.Unmount()) }()
	sums, err := contenthash.GetCacheContext(ctx, to)
	if err != nil {
		return err
	}
	err = fsutil.Receive(in.Context(), in, dir, fsutil.ReceiveOpt{NotifyHashed: sums.HandleChange, ContentHasher: contentHash, Differ: d.localID.Differ})
	if err != nil {
		return err
	}
	return contenthash.SetCacheContext(ctx, to, sums)
}

// maxBufferedListing is roughly how much memory a client's file listing may take while it is buffered for the
// comparison of checksums. It is enough for about 200,000 files.
const maxBufferedListing = 64 << 20

// fileStream is the stream of files from a client. It computes the checksum of the file listing.
type fileStream struct {
	*filebatch.Stream
	changed
	sum        hash.Hash
	listingSum string // set when the listing is complete
	buffered   []*types.Stat
	show       func(bytes int, last bool)
}

// readListing buffers the file listing, up to maxBufferedListing, before any file is requested.
func (in *fileStream) readListing() error {
	for size := 0; in.listingSum == "" && size < maxBufferedListing; {
		var p types.Packet
		if err := in.next(&p); err != nil {
			return err
		}
		size += p.SizeVT() + 200 // overhead of an entry
		if p.Type != types.PACKET_STAT {
			return errors.New("error from sender: " + string(p.Data))
		}
		in.buffered = append(in.buffered, p.Stat)
	}
	return nil
}

// finish ends the transfer without requesting any file.
func (in *fileStream) finish() error {
	if err := in.SendMsg(&types.Packet{Type: types.PACKET_FIN}); err != nil {
		return err
	}
	for {
		if err := in.Stream.RecvMsg(&types.Packet{}); err != nil {
			if errors.Is(err, io.EOF) {
				err = nil
			}
			return err
		}
	}
}

// RecvMsg returns the buffered listing first, and then the packets from the client.
func (in *fileStream) RecvMsg(m any) error {
	p := m.(*types.Packet)
	if len(in.buffered) > 0 {
		p.Type, p.Stat = types.PACKET_STAT, in.buffered[0]
		in.buffered = in.buffered[1:]
	} else if err := in.next(p); err != nil {
		return err
	}
	in.markIfChanged(p.Stat)
	return nil
}

// next receives a packet and adds it to the checksum. A STAT packet without a file ends the listing.
func (in *fileStream) next(p *types.Packet) error {
	if err := in.Stream.RecvMsg(p); err != nil {
		return err
	}
	in.show(p.SizeVT(), false)
	switch {
	case p.Type != types.PACKET_STAT:
	case p.Stat != nil:
		hashStat(in.sum, p.Stat)
	default:
		in.listingSum = hex.EncodeToString(in.sum.Sum(nil))
	}
	return nil
}

// hashStat adds a file's metadata to a checksum.
func hashStat(to hash.Hash, s *types.Stat) {
	b := make([]byte, 0, 256)
	text := func(s string) { b = append(binary.AppendUvarint(b, uint64(len(s))), s...) }
	text(s.Path)
	text(s.Linkname)
	for _, n := range []uint64{uint64(s.Mode), uint64(s.Uid), uint64(s.Gid), uint64(s.Size), uint64(s.ModTime), uint64(s.Devmajor), uint64(s.Devminor), uint64(len(s.Xattrs))} {
		b = binary.AppendUvarint(b, n)
	}
	for _, k := range slices.Sorted(maps.Keys(s.Xattrs)) {
		text(k)
		text(string(s.Xattrs[k]))
	}
	to.Write(b)
}

// showTransfer returns a function that counts received bytes and reports them at a limited rate.
func showTransfer(ctx context.Context, name string) func(int, bool) {
	const interval = 100 * time.Millisecond
	w, _, _ := progress.NewFromContext(ctx)
	began := time.Now()
	state, lastReport := progress.Status{Started: &began, Action: "transferring"}, began
	id := "transferring " + name + ":"
	_ = w.Write(id, state)
	return func(n int, last bool) {
		state.Current += n
		now := time.Now()
		if !last && now.Sub(lastReport) < interval {
			return
		}
		lastReport = now
		if last {
			state.Completed = &now
		}
		_ = w.Write(id, state)
		if last {
			_ = w.Close()
		}
	}
}
