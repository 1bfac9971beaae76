package dataserver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster/confine"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// dumpStep stores the output of a command. It needs no still copy, and so runs beside other backups.
func (s *Server) dumpStep(ctx context.Context, req datacall.Request) (reply datacall.Reply, err error) {
	if err := s.checkAuthor(ctx, req); err != nil {
		return reply, err
	}
	id, err := s.Engine.ExecCreate(ctx, req.Container, container.ExecCreateRequest{Cmd: req.Command, AttachStdout: true, AttachStderr: true})
	if err != nil {
		return reply, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan datacall.Reply, 1) // the function below may outlast restic
	stored, err := s.Restic.Open(req.Repository).BackupStream(ctx, req.Tags, datacall.DumpFile, func(w io.Writer) error {
		stdout, stderr := &restic.Tail{Limit: maxBlank + 1}, &restic.Tail{Limit: 1000}
		err := s.Engine.ExecStart(ctx, id, false, nil, engine.Streams{Stdout: io.MultiWriter(w, stdout), Stderr: stderr, Kill: true}, nil)
		if err != nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		switch x, err := s.Engine.ExecInspect(ctx, id); {
		case err != nil:
			return err
		case x.Running || x.ExitCode == nil:
			return errors.New("the dump command was interrupted")
		case *x.ExitCode != 0:
			ended <- datacall.Reply{Output: string(stderr.Data)}
			return fmt.Errorf("the dump command has exited with %d", *x.ExitCode)
		}
		ended <- datacall.Reply{Blank: isBlank(stdout.Data)}
		return nil
	})
	select {
	case reply = <-ended:
	default:
	}
	reply.Snapshot, reply.Size, reply.Changed = stored.Snapshot, stored.Size, stored.Added
	return reply, err
}

// checkAuthor returns an error if the author of a dump command could not exec in the container because of its volumes,
// which only this node knows.
func (s *Server) checkAuthor(ctx context.Context, req datacall.Request) error {
	a := req.Author
	if a == nil {
		return nil
	}
	c, err := s.Engine.Inspect(ctx, req.Container, false)
	if err != nil {
		return err
	}
	var adminOnly confine.Options
	for _, m := range c.Mounts {
		if m.Type != mount.TypeVolume {
			continue
		}
		v, err := s.Volumes.Inspect(ctx, m.Name)
		if err != nil {
			return err
		}
		adminOnly = append(adminOnly, confine.Volume(&v, &a.ClientRights)...)
	}
	return adminOnly.Refuse(a.Name, a.Role)
}

// maxBlank is the size of the longest output that isBlank accepts.
const maxBlank = 32

// isBlank reports whether output is what gzip, zstd, bzip2, xz or lz4 write without input, as they do in a pipe whose
// first command has failed.
func isBlank(output []byte) bool {
	// gzip ends with a checksum and a length. For the others, any content makes the output longer.
	if bytes.HasPrefix(output, []byte("\x1f\x8b")) {
		return len(output) <= maxBlank && bytes.HasSuffix(output, make([]byte, 8))
	}
	for magic, size := range map[string]int{"\x28\xb5\x2f\xfd": 13, "BZh": 14, "\xfd7zXZ": maxBlank, "\x04\x22\x4d\x18": 15} {
		if len(output) <= size && bytes.HasPrefix(output, []byte(magic)) {
			return true
		}
	}
	return false
}
