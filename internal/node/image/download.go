package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// How a pull retries. Looking up a name has fewer attempts, because a task whose image is on the host waits for it.
const (
	downloadAttempts = 5 // in a row that bring no data
	resolveAttempts  = 3
	firstPause       = time.Second // it doubles with each attempt
)

// retrier is the resolver of one pull. It retries what may be a transient fault of the registry or the network.
type retrier struct {
	remotes.ResolverWithOptions
	named    reference.Named
	pause    time.Duration // before the first retry
	progress Progress      // is called concurrently
}

func newRetrier(ctx context.Context, r *Registries, named reference.Named, auth *registry.AuthConfig, progress Progress) retrier {
	return retrier{r.resolver(ctx, auth, nil).(remotes.ResolverWithOptions), named, r.firstPause, progress}
}

// Resolve implements remotes.Resolver. It retries only after a status of 500 or above, so not if the registry cannot be
// reached.
func (r retrier) Resolve(ctx context.Context, ref string) (string, ocispec.Descriptor, error) {
	for attempt := 1; ; attempt++ {
		name, desc, err := r.ResolverWithOptions.Resolve(ctx, ref)
		if statusOf(err) < http.StatusInternalServerError || attempt == resolveAttempts {
			return name, desc, err
		}
		if err := r.wait(ctx, tagOrDigest(r.named), attempt, err); err != nil {
			return "", ocispec.Descriptor{}, err
		}
	}
}

// Fetcher implements remotes.Resolver.
func (r retrier) Fetcher(ctx context.Context, ref string) (remotes.Fetcher, error) {
	fetcher, err := r.ResolverWithOptions.Fetcher(ctx, ref)
	if err != nil {
		return nil, err
	}
	return remotes.FetcherFunc(func(ctx context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
		return &download{retrier: r, ctx: ctx, fetcher: fetcher, desc: desc}, nil
	}), nil
}

// wait tells the client why an attempt has failed, and pauses before the next.
func (r retrier) wait(ctx context.Context, id string, attempt int, cause error) error {
	pause := r.pause << (attempt - 1)
	sendProgress(r.progress, jsonstream.Message{ID: id, Status: fmt.Sprintf("Retrying in %v: %v", pause, registryError(cause, r.named))})
	select {
	case <-time.After(pause):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// download reads a blob or a manifest. After an error it requests the remaining bytes again.
type download struct {
	retrier retrier
	ctx     context.Context
	fetcher remotes.Fetcher
	desc    ocispec.Descriptor

	body     io.ReadCloser // nil before an attempt
	offset   int64
	failures int // since the last data
}

func (d *download) Read(p []byte) (int, error) {
	for {
		n, err := d.read(p)
		if d.offset += int64(n); n > 0 {
			d.failures = 0
		}
		// No retry after success, at the end of the blob, after a cancellation, or if it would fail in the same way.
		if err == nil || err == io.EOF || d.ctx.Err() != nil || isPermanent(err) { // a wrapped EOF is a lost connection
			return n, err
		}
		d.Close()
		id := short(d.desc.Digest.String())
		if d.failures++; d.failures >= downloadAttempts {
			return n, downloadError{id, err}
		}
		if err := d.retrier.wait(d.ctx, id, d.failures, err); err != nil || n > 0 {
			return n, err
		}
	}
}

// read reads from the current attempt, and begins one if there is none.
func (d *download) read(p []byte) (int, error) {
	if d.body == nil {
		body, err := d.fetcher.Fetch(d.ctx, d.desc)
		if err != nil {
			return 0, err
		}
		d.body = body
		if _, err := body.(io.Seeker).Seek(d.offset, io.SeekStart); err != nil {
			return 0, err
		}
	}
	return d.body.Read(p)
}

// Seek implements io.Seeker, with which containerd resumes the partial download of an earlier pull.
func (d *download) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekStart {
		return d.offset, errors.ErrUnsupported
	}
	d.offset = offset
	return offset, d.Close()
}

// Close ends the current attempt.
func (d *download) Close() error {
	body := d.body
	if d.body = nil; body == nil {
		return nil
	}
	return body.Close()
}

// isPermanent reports whether another attempt of a download would fail in the same way.
func isPermanent(err error) bool {
	if status := statusOf(err); status != 0 {
		return status < http.StatusInternalServerError
	}
	return errdefs.IsNotFound(err) || errdefs.IsInvalidArgument(err) || errdefs.IsFailedPrecondition(err) ||
		errors.Is(err, docker.ErrInvalidAuthorization)
}

// statusOf returns the HTTP status that has caused an error, or 0.
func statusOf(err error) int {
	status, _ := errors.AsType[remoteerrors.ErrUnexpectedStatus](err)
	return status.StatusCode
}

// downloadError is the error of the last attempt of a download.
type downloadError struct {
	id  string
	err error
}

func (e downloadError) Error() string {
	return fmt.Sprintf("download of %s failed after %d attempts: %v", e.id, downloadAttempts, e.err)
}

func (e downloadError) Unwrap() error { return e.err }

// serialize returns a Progress that may be called concurrently, and that does nothing after stop.
func serialize(progress Progress) (safe Progress, stop func()) {
	var mu sync.Mutex
	safe = func(m jsonstream.Message) {
		mu.Lock()
		defer mu.Unlock()
		sendProgress(progress, m)
	}
	return safe, func() {
		mu.Lock()
		defer mu.Unlock()
		progress = nil
	}
}
