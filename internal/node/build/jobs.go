package build

import (
	"context"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/build"

	"github.com/skep-dev/skep/internal/errs"
)

// jobs are the builds that have an id from their client. The client uses the id to cancel the build, or to
// send the context in a separate request.
type jobs struct {
	mu  sync.Mutex
	all map[string]*job
}

type job struct {
	users  int // callers of join that have not left
	cancel context.CancelFunc
	bodies chan *uploadBody
}

// uploadBody is the body of an upload request, which the handler of the build request reads. Once it has ended or
// failed, the upload's handler returns, so the underlying body must not be read again.
type uploadBody struct {
	io.ReadCloser
	once sync.Once
	done chan struct{}
	err  error // the error that ended the body
}

func (s *uploadBody) Read(p []byte) (n int, err error) {
	if s.err != nil {
		return 0, s.err
	}
	if n, s.err = s.ReadCloser.Read(p); s.err != nil {
		s.finish()
	}
	return n, s.err
}

func (s *uploadBody) finish() { s.once.Do(func() { close(s.done) }) }

func (s *uploadBody) Close() error {
	s.finish()
	return s.ReadCloser.Close()
}

// uploadTime is how long the two requests of a build wait for each other.
const uploadTime = 30 * time.Second

// join returns the job with an id, and creates it if necessary. The job exists until all callers have called
// leave.
func (j *jobs) join(id string) (_ *job, leave func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.all == nil {
		j.all = map[string]*job{}
	}
	entry := j.all[id]
	if entry == nil {
		entry = &job{bodies: make(chan *uploadBody)}
		j.all[id] = entry
	}
	entry.users++
	return entry, func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		if entry.users--; entry.users == 0 {
			delete(j.all, id)
		}
	}
}

// uploadRequest marks a build whose context is sent in a separate request. It is the remote of the build
// request, and the prefix of the upload request's id.
const uploadRequest = "upload-request"

// Build implements POST /build. Version 1 is the classic builder. id is the client's id for the build, or "".
func (b *Builder) Build(ctx context.Context, version, id string, r Request, progress Progress) error {
	if id, ok := strings.CutPrefix(id, uploadRequest+":"); ok {
		return b.upload(ctx, id, r.Body)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if id != "" {
		j, leave := b.jobs.join(id)
		defer leave()
		b.jobs.mu.Lock()
		j.cancel = cancel
		b.jobs.mu.Unlock()
		if r.Remote == uploadRequest {
			select {
			case body := <-j.bodies:
				defer body.Close()
				r.Remote, r.Body = "", body
			case <-time.After(uploadTime):
				return errs.Invalidf("the build context was not sent within %v", uploadTime)
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
	if version == string(build.BuilderBuildKit) {
		return b.WithSession(ctx, r, progress)
	}
	return b.Classic(ctx, r, progress)
}

// upload passes a body to the build that waits for it, and returns once it has been read.
func (b *Builder) upload(ctx context.Context, id string, body io.ReadCloser) error {
	j, leave := b.jobs.join(id)
	defer leave()
	s := &uploadBody{ReadCloser: body, done: make(chan struct{})}
	select {
	case j.bodies <- s:
	case <-time.After(uploadTime):
		return errs.Invalidf("no build has asked for this context within %v", uploadTime)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	select {
	case <-s.done:
	case <-ctx.Done():
	}
	return nil
}

// Cancel cancels the build with a client's id. It does nothing if the build has ended.
func (b *Builder) Cancel(id string) {
	b.jobs.mu.Lock()
	defer b.jobs.mu.Unlock()
	if j := b.jobs.all[id]; j != nil && j.cancel != nil {
		j.cancel()
	}
}
