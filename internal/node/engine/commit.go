package engine

import (
	"context"
	"io"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// CommitOptions are the options of commit.
type CommitOptions struct {
	Ref             string // the image's name, or ""
	Author, Message string
	Changes         []string          // Dockerfile instructions
	Pause           bool              // pauses the container while its files are read
	Config          *container.Config // the container's configuration fills in what it leaves open
}

// Changes returns what a container has changed of its image's files.
func (e *Engine) Changes(ctx context.Context, ref string) (list []container.FilesystemChange, err error) {
	defer e.deps.metrics.Observe(counters.Containers, "changes", time.Now())
	c, err := e.find(ref)
	if err != nil {
		return nil, err
	}
	err = e.deps.storage.Changes(e.deps.namespaced(ctx), c.View(), func(ctx context.Context, l rootfs.Layer) error {
		list, err = l.Changes(ctx)
		return err
	})
	return list, err
}

// Commit creates an image from a container and returns its id.
func (e *Engine) Commit(ctx context.Context, ref string, opts CommitOptions) (id string, err error) {
	defer e.deps.metrics.Observe(counters.Containers, "commit", time.Now())
	c, err := e.find(ref)
	if err != nil {
		return "", err
	}
	err = c.runLocked(ctx, func(ctx context.Context) (err error) {
		id, err = c.commit(ctx, opts)
		return err
	})
	return id, err
}

// commit creates an image from the container. The lock is held.
func (c *Container) commit(ctx context.Context, opts CommitOptions) (id string, err error) {
	rec := c.View()
	switch {
	case c.isRemoved():
		return "", errs.NotFoundf("No such container: %s", c.ID)
	case rec.State.Status == container.StateDead:
		return "", errs.Conflictf("You cannot commit container %s which is Dead", c.ID)
	case rec.State.Status == container.StateRemoving:
		return "", errs.Conflictf("You cannot commit container %s which is being removed", c.ID)
	}
	cfg := *rec.Config
	if opts.Config != nil {
		cfg = *opts.Config
		containerCfg := imageConfig(rec.Config)
		mergeImage(&cfg, ocispec.Image{Config: containerCfg.ImageConfig})
		mergeDocker(&cfg, image.Image{Ext: containerCfg.DockerOCIImageConfigExt})
	}
	if opts.Pause && rec.State.Status == container.StateRunning {
		switch err := c.pauseForCommit(ctx); {
		case err == nil:
			defer c.resumeAfterCommit(ctx)
		case !c.processHasExited(ctx):
			return "", err
		default: // it has just exited, so it needs no pause
			if err := c.awaitRelease(ctx); err != nil {
				return "", err
			}
			rec = c.View()
		}
	}
	err = c.deps.storage.Changes(ctx, rec, func(ctx context.Context, l rootfs.Layer) error {
		id, err = c.deps.images.Commit(ctx, image.CommitRequest{
			Parent: rec.ImageID, Config: imageConfig(&cfg), Changes: opts.Changes, Ref: opts.Ref,
			Author: opts.Author, Message: opts.Message, CreatedBy: strings.Join(rec.Config.Cmd, " "),
			Layer: func(w io.Writer) error { return l.Pack(ctx, w) },
		})
		return err
	})
	if err == nil {
		name := opts.Ref
		if n, err := reference.ParseNormalizedNamed(name); err == nil {
			name = reference.FamiliarString(n)
		}
		c.deps.publish(rec, events.ActionCommit, map[string]string{"comment": opts.Message, "imageID": id, "imageRef": name})
	}
	return id, err
}

// processHasExited asks the shim whether the container has exited, since that may not be on record
// yet.
func (c *Container) processHasExited(ctx context.Context) bool {
	p, err := c.process()
	if err != nil {
		return errdefs.IsConflict(err)
	}
	return p.hasExited(ctx)
}

// pauseForCommit pauses the container while its files are read. The record says so first: if the
// daemon dies, the next one resumes the container.
func (c *Container) pauseForCommit(ctx context.Context) error {
	p, err := c.process()
	if err != nil {
		return err
	}
	err = c.Update(func(r *record.Record) { r.State.PausedForCommit = true })
	if err == nil {
		err = p.pause(ctx)
	}
	if err != nil {
		c.updateState(func(r *record.Record) { r.State.PausedForCommit = false })
		return err
	}
	err = c.Update(func(r *record.Record) {
		if r.State.Status == container.StateRunning {
			r.State.Status = container.StatePaused
		}
	})
	c.deps.publish(c.View(), events.ActionPause, nil)
	if err != nil {
		c.resumeAfterCommit(ctx)
	}
	return err
}

// resumeTimeout is how long a shim may take to resume a container after a commit.
const resumeTimeout = 10 * time.Second

// resumeAfterCommit resumes the container even while the engine closes: the next engine may start
// late, or never.
func (c *Container) resumeAfterCommit(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resumeTimeout)
	defer cancel()
	if err := c.resume(ctx); err != nil {
		c.log().Error("container still paused after its commit, unpause it", "err", err)
		return
	}
	c.deps.publish(c.View(), events.ActionUnPause, nil)
}

// imageConfig returns the part of a container's configuration that an image keeps.
func imageConfig(c *container.Config) dockerspec.DockerOCIImageConfig {
	var out dockerspec.DockerOCIImageConfig
	out.User, out.WorkingDir, out.StopSignal = c.User, c.WorkingDir, c.StopSignal
	out.Env, out.Cmd, out.Entrypoint = c.Env, c.Cmd, c.Entrypoint
	out.Labels, out.Volumes = c.Labels, c.Volumes
	for p := range c.ExposedPorts {
		if out.ExposedPorts == nil {
			out.ExposedPorts = map[string]struct{}{}
		}
		out.ExposedPorts[p.String()] = struct{}{}
	}
	out.Healthcheck, out.OnBuild, out.Shell = c.Healthcheck, c.OnBuild, c.Shell
	return out
}
