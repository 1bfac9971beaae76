package bundle

import (
	"context"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
)

// Process returns the OCI configuration of an exec: that of the container's first process, with
// what the request changes. size is the terminal's height and width; if nil, the request's is
// used.
func (b *Builder) Process(ctx context.Context, rec record.Record, req container.ExecCreateRequest, size *[2]uint) (*specs.Process, error) {
	cfg := *rec.Config
	if cfg.Tty = req.Tty; req.User != "" {
		cfg.User = req.User
	}
	rec.Config = &cfg
	user, home, err := b.User(ctx, rec, cfg.User)
	if err != nil {
		return nil, err
	}
	if rec, err = withEnvFile(rec); err != nil {
		return nil, err
	}
	p, _, err := b.Spec.Process(rec, user, home) // the notices were logged at the container's start
	if err != nil {
		return nil, err
	}
	p.Args, p.ConsoleSize = req.Cmd, nil
	p.Env = spec.SetEnv(p.Env, req.Env)
	if req.WorkingDir != "" {
		p.Cwd = req.WorkingDir
	}
	if size == nil {
		size = req.ConsoleSize
	}
	if size != nil && req.Tty {
		p.ConsoleSize = &specs.Box{Height: size[0], Width: size[1]}
	}
	if req.Privileged {
		hc := *rec.HostConfig
		hc.Privileged = true
		p.Capabilities, _ = b.Spec.Capabilities(&hc, p.User.UID)
	}
	return p, nil
}

// User resolves "user[:group]" in a container's files. It also returns the user's home directory.
func (b *Builder) User(ctx context.Context, rec record.Record, name string) (specs.User, string, error) {
	root, err := b.Storage.Root(ctx, rec)
	if err != nil {
		return specs.User{}, "", err
	}
	return rootfs.User(root, name, rec.HostConfig.GroupAdd)
}
