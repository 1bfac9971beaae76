package machines

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// bucket is a directory that stands in for every backup target. It simulates backups and restores of volumes, dumps
// and the swarm's state, but no expiry and no images.
type bucket string

func (b bucket) path(names ...string) string {
	return filepath.Join(string(b), filepath.Join(names...))
}

// add lists a new snapshot, and returns its id.
func (b bucket) add(repository string, tags []string) (string, error) {
	id := ident.Hex()
	raw, err := json.Marshal(restic.Snapshot{ID: id, Time: time.Now(), Tags: tags})
	return id, errors.Join(err, os.MkdirAll(b.path(repository), 0o700), os.WriteFile(b.path(repository, id+".json"), raw, 0o600))
}

// runner returns the restic of a manager.
func (b bucket) runner() *restic.Runner { return &restic.Runner{Substitute: b.restic} }

// restic simulates a run of restic with args. write supplies its standard input, and out gets its standard output.
func (b bucket) restic(ctx context.Context, repo cluster.Repository, args []string, write func(io.Writer) error, out io.Writer) error {
	if err := poll.Sleep(ctx, 100*time.Millisecond); err != nil {
		return err
	}
	switch args[0] {
	case "cat": // the repository's config
		return json.NewEncoder(out).Encode(map[string]string{"ID": "0123"})
	case "key":
		return json.NewEncoder(out).Encode([]any{})
	case "snapshots":
		var all []json.RawMessage
		files, _ := filepath.Glob(b.path(repo.Path, "*.json"))
		for _, file := range files {
			if raw, _ := os.ReadFile(file); len(raw) > 0 { // the file is empty while add writes it
				all = append(all, raw)
			}
		}
		return json.NewEncoder(out).Encode(all)
	case "backup":
		var dump bytes.Buffer
		if slices.Contains(args, datacall.DumpFile) || slices.Contains(args, backup.StateFile) {
			if err := write(&dump); err != nil {
				return err
			}
		}
		id, err := b.add(repo.Path, args[slices.Index(args, "--tag"):]) // other arguments become tags too, which readers ignore
		err = errors.Join(err, os.WriteFile(b.path(id+".dump"), dump.Bytes(), 0o600))
		return errors.Join(err, json.NewEncoder(out).Encode(restic.Summary{Snapshot: id, Size: int64(dump.Len())}))
	case "dump":
		dump, err := os.ReadFile(b.path(args[1] + ".dump"))
		if err == nil {
			_, err = out.Write(dump)
		}
		return err
	case "check", "forget", "prune":
		return nil
	}
	return fmt.Errorf("restic %s is not simulated", args[0])
}

// accept returns a handler for the connections of package datacall. It simulates the calls that would need root or restic, and
// passes the others to server, which is the real data server.
func (b bucket) accept(ctx context.Context, volumes *volume.Store, server func(net.Conn)) func(net.Conn) {
	connect := datacall.Connect(func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		server(far)
		return near, nil
	})
	relay := func(ctx context.Context, req datacall.Request, out io.Writer) (datacall.Reply, error) {
		reply, err := connect.Call(ctx, &cluster.Node{}, req, nil, out)
		if reply.Err != "" {
			return reply, nil // the reply has the error already, and err would add the node's name again
		}
		return reply, err
	}
	handle := func(ctx context.Context, req datacall.Request, _ io.Reader, out io.Writer) (reply datacall.Reply, err error) {
		switch req.Op {
		case datacall.Find, datacall.Identify, datacall.Pull, datacall.Stage, datacall.Freeze: // succeed without effect
		case datacall.Upload:
			reply.Snapshot, err = b.add(req.Repository.Path, req.Tags)
			for _, v := range req.Volumes {
				data, dataErr := volumes.Data(v.Name)
				err = errors.Join(err, dataErr, os.CopyFS(b.path(reply.Snapshot, v.Name), os.DirFS(data.Path)))
			}
			reply.Size = faultfs.TreeSize(b.path(reply.Snapshot))
		case datacall.Fetch:
			if req.Backup != "" { // a local restore point
				return relay(ctx, req, out)
			}
			err = poll.Sleep(ctx, 100*time.Millisecond) // so that a fault can come during the download
			for _, v := range req.Volumes {
				dir := volumes.Incoming(v.Name, req.Transfer)
				err = errors.Join(err, os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(b.path(req.Snapshot, v.Original))))
			}
		default:
			return relay(ctx, req, out)
		}
		return reply, err
	}
	return func(conn net.Conn) { go datacall.Serve(ctx, conn, handle) }
}
