package dataserver

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// dump stores the output of a command. If the command fails, output is the end of its standard error.
func (s *Server) dump(ctx context.Context, req datacall.Request) (stored restic.Summary, output string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	failure := make(chan string, 1)
	stored, err = s.Restic.Open(req.Repository).BackupStream(ctx, req.Tags, datacall.DumpFile, func(w io.Writer) error {
		id, err := s.Engine.ExecCreate(ctx, req.Container, container.ExecCreateRequest{Cmd: req.Command, AttachStdout: true, AttachStderr: true})
		if err != nil {
			return err
		}
		stderr := &restic.Tail{Limit: 1000}
		if err := s.Engine.ExecStart(ctx, id, false, nil, engine.Streams{Stdout: w, Stderr: stderr}, nil); err != nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		switch x, err := s.Engine.ExecInspect(ctx, id); {
		case err != nil:
			return err
		case x.Running || x.ExitCode == nil:
			return errors.New("the dump command was interrupted")
		case *x.ExitCode != 0:
			failure <- string(stderr.Data)
			return fmt.Errorf("the dump command has exited with %d", *x.ExitCode)
		}
		return nil
	})
	select {
	case output = <-failure:
	default:
	}
	return stored, output, err
}
