package build

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/distribution/reference"
	"github.com/docker/go-units"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/secrets/secretsprovider"
	kiterrors "github.com/moby/buildkit/solver/errdefs"
	"github.com/opencontainers/go-digest"
	"github.com/tonistiigi/fsutil"
	"golang.org/x/sync/semaphore"

	"github.com/skep-dev/skep/internal/api/filebatch"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// sealedBuild is a running build of a sealed stack.
type sealedBuild struct {
	skepapi.BuildRequest
	rights nodeapi.ImageRights
	images BaseImages
	report *statusReport
	cgroup string // the parent of its steps
	// steps limits the RUN instructions that run at once. With the worker's own limit, they could block all other builds.
	steps *semaphore.Weighted
}

// sealedBuilds has the running build of each sealed stack.
type sealedBuilds struct {
	turns   keylock.Keyed // by stack
	running sync.Map      // *sealedBuild by stack
}

// of returns the build of a stack.
func (s *sealedBuilds) of(stack string) (*sealedBuild, error) {
	if b, found := s.running.Load(stack); found {
		return b.(*sealedBuild), nil
	}
	return nil, errs.NotFoundf("the stack %s has no build", stack)
}

// Sealed builds an image for a sealed stack, and returns its digest. body has a skepapi.BuildRequest and the context.
// progress gets BuildKit's statuses, but only after the body was read.
func (b *Builder) Sealed(ctx context.Context, rights nodeapi.ImageRights, body io.Reader, progress func(json.RawMessage) error) (string, error) {
	k, err := b.open()
	if err != nil {
		return "", err
	}
	waitCtx, cancel := context.WithTimeout(ctx, skepapi.MaxBuildWait)
	defer cancel()
	unlock, err := k.worker.sealed.turns.Lock(waitCtx, rights.Stack)
	if err != nil {
		return "", errs.Conflictf("the stack %s builds one image at a time on a node, and another build has not ended within %.0f minutes",
			rights.Stack, skepapi.MaxBuildWait.Minutes())
	}
	defer unlock()
	ctx, cancel = context.WithTimeout(ctx, skepapi.MaxBuildTime)
	defer cancel()

	s := &sealedBuild{rights: rights, images: b.cfg.SealedBase(rights), steps: semaphore.NewWeighted(int64(runtime.NumCPU()))}
	s.report = &statusReport{progress: progress}
	defer s.report.close()
	in := bufio.NewReader(body)
	if s.BuildRequest, err = readSealedRequest(in); err != nil {
		return "", err
	}
	var release func()
	if s.cgroup, release, err = b.holdCgroup(ctx, rights.Stack); err != nil {
		return "", err
	}
	defer release()
	dir, err := b.tempDir()
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	opt, err := s.solveOpt(ctx, dir, in)
	if err != nil {
		return "", err
	}
	opt.OCIStores = map[string]content.Store{baseStore: k.worker.ContentStore()}
	k.worker.sealed.running.Store(rights.Stack, s)
	defer k.worker.sealed.running.Delete(rights.Stack)
	res, err := k.solve(ctx, opt, s.report.show)
	switch {
	case err == nil:
		return builtImageID(res.ExporterResponse), nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return "", errs.Invalidf("a build of a sealed stack may take at most %.0f minutes", skepapi.MaxBuildTime.Minutes())
	}
	var lines strings.Builder
	for _, source := range kiterrors.Sources(err) {
		source.Print(&lines)
	}
	return "", errs.Invalidf("%s", strings.TrimSpace(err.Error()+"\n"+lines.String()))
}

// readSealedRequest reads and checks the first line of a body.
func readSealedRequest(in *bufio.Reader) (r skepapi.BuildRequest, err error) {
	var line []byte
	for more := true; more; {
		var part []byte
		if part, more, err = in.ReadLine(); err != nil {
			return r, errs.Invalidf("the options of the build: %v", err)
		}
		if line = append(line, part...); len(line) > skepapi.MaxBuildRequest {
			return r, errs.Invalidf("the Dockerfile, arguments and secrets of a build have more than %s", units.BytesSize(skepapi.MaxBuildRequest))
		}
	}
	d := json.NewDecoder(bytes.NewReader(line))
	d.DisallowUnknownFields()
	if err := d.Decode(&r); err != nil {
		return r, errs.Invalidf("the options of the build: %v", err)
	}
	if _, found := r.Args["BUILDKIT_INLINE_CACHE"]; found {
		return r, refuseInSeal("the argument BUILDKIT_INLINE_CACHE")
	}
	syntax, _, _, found := parser.DetectSyntax([]byte(r.Dockerfile))
	if arg, has := r.Args["BUILDKIT_SYNTAX"]; has {
		syntax, found = strings.TrimSpace(arg), true
	}
	if named, err := reference.ParseNormalizedNamed(syntax); found && (err != nil || reference.FamiliarName(named) != "docker/dockerfile") {
		return r, refuseInSeal("the frontend %.255q: its syntax is that of docker/dockerfile", syntax)
	}
	return r, nil
}

func refuseInSeal(format string, args ...any) error {
	return errs.Invalidf("a build of a sealed stack cannot use %s", fmt.Sprintf(format, args...))
}

// solveOpt unpacks the Dockerfile and the context below dir, and returns the request for BuildKit.
func (s *sealedBuild) solveOpt(ctx context.Context, dir string, archive io.Reader) (opt client.SolveOpt, err error) {
	opt = client.SolveOpt{
		Frontend: sealedFrontend, LocalMounts: map[string]fsutil.FS{},
		// With cmdline, the frontend does not pass the build on to the one that the Dockerfile names.
		FrontendAttrs: map[string]string{attrStack: s.rights.Stack, "cmdline": "docker/dockerfile", "target": s.Target},
		Exports:       []client.ExportEntry{{Type: mobyExporter, Attrs: map[string]string{skepapi.BuildForSwarm: "true"}}},
		// A stack has up to 16 copies of contexts. The Dockerfile identifies similar ones.
		SharedKey: "sealed:" + s.rights.Stack + ":" + digest.FromString(s.Dockerfile).Encoded()[:1],
	}
	if s.NoCache {
		opt.FrontendAttrs["no-cache"] = "" // for all stages
	}
	for k, v := range s.Args {
		opt.FrontendAttrs["build-arg:"+k] = v
	}
	for k, v := range s.Labels {
		opt.FrontendAttrs["label:"+k] = v
	}
	for _, name := range []string{"context", "dockerfile"} {
		root := filepath.Join(dir, name)
		if err := os.Mkdir(root, 0o755); err != nil {
			return opt, err
		}
		files, err := fsutil.NewFS(root)
		if err != nil {
			return opt, err
		}
		opt.LocalMounts[name] = contextFiles{files, root}
	}
	// The client has left out what is to be ignored, so the .dockerignore of the context must not apply.
	for name, text := range map[string]string{defaultDockerfile: s.Dockerfile, defaultDockerfile + ".dockerignore": "#\n"} {
		if err := os.WriteFile(filepath.Join(dir, "dockerfile", name), []byte(text), 0o644); err != nil {
			return opt, err
		}
	}
	if err := unpack(ctx, filepath.Join(dir, "context"), archive, new(sealedContext).admit); err != nil {
		return opt, err
	}
	files, err := filebatch.NewProvider(opt.LocalMounts)
	opt.Session = []session.Attachable{files, secretsprovider.FromMap(s.Secrets)}
	return opt, err
}

// sealedContext counts the files of a sealed stack's context.
type sealedContext struct{ bytes, files int64 }

// admit checks a file, and removes its owner and its extended attributes.
func (c *sealedContext) admit(h *tar.Header) error {
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeDir, tar.TypeSymlink, tar.TypeLink, tar.TypeXGlobalHeader:
	default:
		return fmt.Errorf("%.255q is not a file, a directory or a link", h.Name)
	}
	h.Uid, h.Gid, h.PAXRecords = 0, 0, nil
	c.bytes, c.files = c.bytes+min(h.Size, skepapi.MaxContextSize+1), c.files+1
	if c.bytes > skepapi.MaxContextSize || c.files > skepapi.MaxContextFiles {
		return fmt.Errorf("in a sealed stack it has at most %s and %d files: leave some out by .dockerignore",
			units.BytesSize(skepapi.MaxContextSize), skepapi.MaxContextFiles)
	}
	return nil
}
