package dataserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/node/volume/transfer"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// points has the local restore points: copies of volumes from before a migration, in a swarm without a backup target. The
// leader uses only those whose saving has succeeded, and has the others deleted.
type points struct {
	server *Server
	root   string
}

func (p *points) list() (ids []string) {
	entries, _ := os.ReadDir(p.root) // the first restore point creates it
	for _, e := range entries {
		ids = append(ids, e.Name())
	}

	return ids
}

func (p *points) drop(id string) error { return os.RemoveAll(filepath.Join(p.root, id)) }

// save answers datacall.SavePoint.
func (p *points) save(ctx context.Context, req datacall.Request) (reply datacall.Reply, err error) {
	s, began, names := p.server, time.Now(), namesOf(req.Volumes)
	unlock, err := s.stills.Lock(ctx, names)
	if err != nil {
		return reply, err
	}
	defer unlock()

	if err := p.drop(req.Backup); err != nil { // a former leader may have begun it
		return reply, err
	}
	if reply, err = s.passes.take(ctx, names, req); err != nil {
		return reply, err
	}
	reply.Taken = s.stills.Snapshot(names).At.Sub(began)

	need, _, err := s.spaceOfCopies(ctx, names)
	if err == nil {
		_, err = s.spareRoom("the restore point", need)
	}
	if err == nil {
		err = p.copy(ctx, names, s.stills.Dir(), filepath.Join(p.root, req.Backup))
	}
	if err != nil {
		return reply, errors.Join(err, p.drop(req.Backup))
	}

	return reply, atomicfile.SyncFS(p.root)
}

// restore is Server.restore for a restore point.
func (p *points) restore(ctx context.Context, req datacall.Request, names []string, dir string, _ io.Writer) error {
	s, point := p.server, filepath.Join(p.root, req.Backup)
	if _, err := os.Stat(point); err != nil {
		return fmt.Errorf("the restore point is gone: %w", err)
	}

	need, err := transfer.Measure(ctx, s.viewDir, point, transfer.CanReflink(dir, point))
	if err != nil {
		return err
	}
	if err := s.roomForTransfer(ctx, req, "the restore", need, "The current data stays until the restore is complete. Free some space"); err != nil {
		return err
	}

	return p.copy(ctx, names, point, dir)
}

// copy copies the directories of volumes from one directory into another.
func (p *points) copy(ctx context.Context, names []string, from, to string) error {
	for _, name := range names {
		dest := filepath.Join(to, name)
		if err := os.MkdirAll(dest, 0o700); err != nil {
			return err
		}
		if err := p.server.copyTree(ctx, filepath.Join(from, name), dest); err != nil {
			return fmt.Errorf("volume %s: %w", name, err)
		}
	}

	return nil
}
