package durability

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// bucket is a backup target in memory, and stands in for the program restic.
type bucket struct {
	mu        sync.Mutex
	snapshots []*snapshot // oldest first
}

type snapshot struct {
	restic.Snapshot
	repository string
	writer     *site
	forgotten  *site // the swarm that has deleted it, or nil
	files      map[string][]byte
}

const repositoryID = "0123"

func (b *bucket) add(writer *site, repository string, tags []string, files map[string][]byte) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &snapshot{repository: repository, writer: writer, files: files}
	s.ID, s.Time, s.Tags = fmt.Sprintf("%08x%056x", len(b.snapshots)+1, 0), time.Now(), tags
	for _, content := range files {
		s.Summary.Size += int64(len(content))
	}
	b.snapshots = append(b.snapshots, s)
	return s.ID
}

// all returns copies of all snapshots, with the deleted ones.
func (b *bucket) all() (all []snapshot) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.snapshots {
		all = append(all, *s)
	}
	return all
}

// count returns the number of snapshots that have not been deleted.
func (b *bucket) count() (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.snapshots {
		if s.forgotten == nil {
			n++
		}
	}
	return n
}

func (b *bucket) files(repository, id string) (map[string][]byte, error) {
	for _, s := range b.all() {
		if s.repository == repository && s.ID == id && s.forgotten == nil {
			return s.files, nil
		}
	}
	return nil, errors.New("no such snapshot")
}

// runner returns the restic of a swarm.
func (b *bucket) runner(user *site) *restic.Runner {
	return &restic.Runner{Substitute: func(_ context.Context, repo cluster.Repository, args []string, in func(io.Writer) error, out io.Writer) error {
		time.Sleep(100 * time.Millisecond)
		switch command := strings.Join(args[:min(2, len(args))], " "); {
		case command == "cat config":
			return json.NewEncoder(out).Encode(map[string]string{"ID": repositoryID})
		case command == "key list":
			return json.NewEncoder(out).Encode([]map[string]any{{"ID": "key", "Current": true}})
		case args[0] == "snapshots":
			list := []restic.Snapshot{}
			for _, s := range b.all() {
				if s.repository == repo.Path && s.forgotten == nil {
					list = append(list, s.Snapshot)
				}
			}
			return json.NewEncoder(out).Encode(list)
		case args[0] == "backup":
			var content bytes.Buffer
			if err := in(&content); err != nil {
				return err
			}
			id := b.add(user, repo.Path, values(args, "--tag"), map[string][]byte{"/" + values(args, "--stdin-filename")[0]: content.Bytes()})
			return json.NewEncoder(out).Encode(restic.Summary{Snapshot: id, Size: int64(content.Len())})
		case args[0] == "dump":
			files, err := b.files(repo.Path, args[1])
			if err == nil {
				_, err = out.Write(files[args[2]])
			}
			return err
		case args[0] == "forget":
			b.forget(user, args)
			return nil
		case args[0] == "prune" || args[0] == "check":
			return nil
		}
		return fmt.Errorf("the simulation has no `restic %s`", strings.Join(args, " "))
	}}
}

func (b *bucket) forget(user *site, ids []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.snapshots {
		if slices.Contains(ids, s.ID) {
			s.forgotten = user
		}
	}
}

// values returns the arguments that follow a flag.
func values(args []string, flag string) (all []string) {
	for i, arg := range args[1:] {
		if args[i] == flag {
			all = append(all, arg)
		}
	}
	return all
}
