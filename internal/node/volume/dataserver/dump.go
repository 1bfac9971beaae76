package dataserver

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/specs/shellargs"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// dumpStep stores the output of a command. It needs no snapshot, and so runs beside other backups.
func (s *Server) dumpStep(ctx context.Context, req datacall.Request) (reply datacall.Reply, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan datacall.Reply, 1) // the function below may outlast restic
	stored, err := s.Restic.Open(req.Repository).BackupStream(ctx, req.Tags, datacall.DumpFile, func(w io.Writer) error {
		stdout := &restic.Tail{Limit: maxBlank + 1}
		stderr, err := s.runCommand(ctx, req, nil, io.MultiWriter(w, stdout))
		ended <- datacall.Reply{Output: stderr, Blank: err == nil && isBlank(stdout.Data)}
		return err
	})
	select {
	case reply = <-ended:
	default:
	}
	reply.Snapshot, reply.Size, reply.Changed = stored.Snapshot, stored.Size, stored.Added
	return reply, err
}

// loadDump gives a dump to a command. If the dump cannot be read to its end, the command is killed, so that it does not
// commit a part.
func (s *Server) loadDump(ctx context.Context, req datacall.Request) (stderr string, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel(nil)
	in, out := io.Pipe()
	defer in.Close()
	reading.Go(func() {
		if err := s.Restic.Open(req.Repository).Dump(ctx, req.Snapshot, datacall.DumpFile, out); err != nil {
			cancel(err)
		} else {
			out.Close()
		}
	})
	if stderr, err = s.runCommand(ctx, req, io.NopCloser(in), io.Discard); err != nil {
		return stderr, err
	}
	defer context.AfterFunc(ctx, func() { in.Close() })()
	if _, err := in.Read(make([]byte, 1)); err != io.EOF {
		return "", cmp.Or(context.Cause(ctx), errors.New("the load command did not read the whole dump"))
	}
	return "", nil
}

// checksum returns that of the output of a command.
func (s *Server) checksum(ctx context.Context, req datacall.Request) (string, error) {
	hash := sha256.New()
	if _, err := s.runCommand(ctx, req, nil, hash); err != nil {
		return "", err
	}

	return hex.EncodeToString(hash.Sum(nil)), nil
}

// runCommand runs the command of a request in its container. If the exit code is not 0, it also returns the end of the
// standard error.
func (s *Server) runCommand(ctx context.Context, req datacall.Request, stdin io.ReadCloser, stdout io.Writer) (string, error) {
	if err := s.checkAuthor(ctx, req); err != nil {
		return "", err
	}
	id, err := s.Engine.ExecCreate(ctx, req.Container, container.ExecCreateRequest{
		Cmd: shellargs.WithPipefail(req.Command), AttachStdin: stdin != nil, AttachStdout: true, AttachStderr: true,
	})
	if err != nil {
		return "", err
	}
	stderr := &restic.Tail{Limit: 1000}
	streams := engine.Streams{Stdin: stdin, Stdout: stdout, Stderr: stderr, Kill: true, Expendable: req.Op == datacall.Dump}
	err = s.Engine.ExecStart(ctx, id, false, nil, streams, nil)
	if err != nil || ctx.Err() != nil {
		return "", errors.Join(err, context.Cause(ctx))
	}
	switch x, err := s.Engine.ExecInspect(ctx, id); {
	case err != nil:
		return "", err
	case x.Running || x.ExitCode == nil:
		return "", fmt.Errorf("the %s command was interrupted", req.Op)
	case *x.ExitCode != 0:
		return string(stderr.Data), fmt.Errorf("the %s command has exited with %d", req.Op, *x.ExitCode)
	}
	return "", nil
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
