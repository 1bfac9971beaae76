// Package dockerstate reads what the Engine API does not return from a copy of a Docker manager's files: the data of
// secrets and configs, and the registry credentials of services. It works on a stream, so it cannot change the files.
//
// The files are below swarm in Docker's data root. The PEM headers of the node's key have the data key, raft has
// snapshots and a log in etcd's formats, and each payload is sealed with NaCl secretbox.
package dockerstate

import (
	"archive/tar"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/swarmkit/v2/api"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/crypto/nacl/secretbox"
)

// State has the objects of a swarm by their ids.
type State struct {
	Data        map[string][]byte // of secrets and configs
	Credentials map[string]string // of services, as in the header X-Registry-Auth

	versions map[string]uint64
}

// ErrLocked means that the unlock key is missing or wrong.
var ErrLocked = errors.New("the files of Docker's manager are locked, and the unlock key is missing or wrong")

const (
	keyFile = "certificates/swarm-node.key"
	snapDir = "raft/snap-v3-encrypted"
	logDir  = "raft/wal-v3-encrypted"

	maxBytes = 2 << 30 // of all files; Docker keeps a few segments of 64 MB
	maxFiles = 10_000
)

// Read reads a tar archive of the key file and the directory raft. unlockKey is empty for a swarm without autolock.
//
// shown has the versions that the API has shown, by id. Each of these objects must be there in that version or a later
// one. Only committed entries count, but Docker writes its commit index late: what the API has shown is committed too.
func Read(archive io.Reader, unlockKey string, shown map[string]uint64) (*State, error) {
	files, err := readFiles(archive)
	if err != nil {
		return nil, err
	}
	keys, err := dataKeys(files[keyFile], unlockKey)
	if err != nil {
		return nil, err
	}
	log, err := readLog(filesIn(files, logDir, ".wal"))
	if err != nil {
		return nil, err
	}
	s := &State{Data: map[string][]byte{}, Credentials: map[string]string{}, versions: map[string]uint64{}}
	var index uint64
	if snapshots := filesIn(files, snapDir, ".snap"); len(snapshots) > 0 {
		if index, err = s.restore(snapshots[len(snapshots)-1], keys); err != nil {
			return nil, fmt.Errorf("snapshot: %w", err)
		}
	}
	for _, e := range log.entries {
		if e.Index <= index {
			continue
		}
		if index++; e.Index != index {
			return nil, fmt.Errorf("the log lacks entry %d", index)
		}
		committed := func(id string, m api.Meta) bool { return e.Index <= log.commit || shown[id] == m.Version.Index }
		if err := s.apply(e, keys, committed); err != nil {
			return nil, fmt.Errorf("entry %d: %w", index, err)
		}
	}
	for id, want := range shown {
		if have, found := s.versions[id]; !found || have < want {
			return nil, fmt.Errorf("the log ends at entry %d, and lacks version %d of the object %s", index, want, id)
		}
	}
	return s, nil
}

func readFiles(archive io.Reader) (map[string][]byte, error) {
	files, left := map[string][]byte{}, int64(maxBytes)
	for r, n := tar.NewReader(archive), 0; ; n++ {
		h, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			return files, nil
		case err != nil:
			return nil, err
		case h.Size > left || n == maxFiles:
			return nil, fmt.Errorf("there are more than %d GiB or %d files", maxBytes>>30, maxFiles)
		case h.Typeflag != tar.TypeReg:
			continue
		}
		left -= h.Size
		if files[h.Name], err = io.ReadAll(r); err != nil {
			return nil, err
		}
	}
}

// filesIn returns the files of a directory in the order of their names, which is that of their indexes.
func filesIn(files map[string][]byte, dir, ext string) (contents [][]byte) {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if path.Dir(name) == dir && path.Ext(name) == ext {
			contents = append(contents, files[name])
		}
	}
	return contents
}

// dataKeys returns the keys of the payloads. There are two during a rotation.
func dataKeys(file []byte, unlockKey string) (keys [][]byte, err error) {
	block, _ := pem.Decode(file)
	if block == nil || block.Headers["raft-dek"] == "" {
		return nil, errors.New(keyFile + " has no key for the state")
	}
	unlock, _ := base64.RawStdEncoding.DecodeString(strings.TrimPrefix(unlockKey, "SWMKEY-1-")) // a malformed key gives ErrLocked below
	for _, header := range []string{"raft-dek", "raft-dek-pending"} {
		if block.Headers[header] == "" {
			continue
		}
		sealed, err := base64.StdEncoding.DecodeString(block.Headers[header])
		if err != nil {
			return nil, fmt.Errorf("%s: %w", header, err)
		}
		key, err := unseal(sealed, [][]byte{unlock})
		if errors.Is(err, errNoKey) {
			return nil, ErrLocked
		} else if err != nil {
			return nil, fmt.Errorf("%s: %w", header, err)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// errNoKey is returned if none of the keys decrypts a record.
var errNoKey = errors.New("no key opens it")

// unseal decrypts a record of swarmkit with the first key that fits. A record that is not encrypted needs no key.
func unseal(sealed []byte, keys [][]byte) ([]byte, error) {
	var r api.MaybeEncryptedRecord
	switch err := r.Unmarshal(sealed); {
	case err != nil:
		return nil, err
	case r.Algorithm == api.MaybeEncryptedRecord_NotEncrypted:
		return r.Data, nil
	case r.Algorithm != api.MaybeEncryptedRecord_NACLSecretboxSalsa20Poly1305:
		return nil, errors.New("the encryption of Docker's FIPS mode is not supported")
	}
	for _, key := range keys {
		if len(key) == 32 && len(r.Nonce) == 24 {
			if plain, ok := secretbox.Open(nil, r.Data, (*[24]byte)(r.Nonce), (*[32]byte)(key)); ok {
				return plain, nil
			}
		}
	}
	return nil, errNoKey
}

// restore adds the objects of a snapshot, and returns its index.
func (s *State) restore(file []byte, keys [][]byte) (uint64, error) {
	snapshot, err := readSnapshot(file)
	if err != nil {
		return 0, err
	}
	plain, err := unseal(snapshot.Data, keys)
	if err != nil {
		return 0, err
	}
	var all api.Snapshot
	if err := all.Unmarshal(plain); err != nil {
		return 0, err
	}
	for _, o := range all.Store.Secrets {
		s.putData(o.ID, o.Meta, o.Spec.Data)
	}
	for _, o := range all.Store.Configs {
		s.putData(o.ID, o.Meta, o.Spec.Data)
	}
	for _, o := range all.Store.Services {
		s.putService(o)
	}
	return snapshot.Metadata.Index, nil
}

// apply adds the objects that an entry writes. Removed ones stay, since the caller only looks up those that exist.
func (s *State) apply(e raftpb.Entry, keys [][]byte, committed func(id string, m api.Meta) bool) error {
	if e.Type != raftpb.EntryNormal {
		return nil
	}
	plain, err := unseal(e.Data, keys)
	if err != nil {
		return err
	}
	var request api.InternalRaftRequest
	if err := request.Unmarshal(plain); err != nil {
		return err
	}
	for _, a := range request.Action {
		if o := a.GetSecret(); o != nil && committed(o.ID, o.Meta) {
			s.putData(o.ID, o.Meta, o.Spec.Data)
		} else if o := a.GetConfig(); o != nil && committed(o.ID, o.Meta) {
			s.putData(o.ID, o.Meta, o.Spec.Data)
		} else if o := a.GetService(); o != nil && committed(o.ID, o.Meta) {
			s.putService(o)
		}
	}
	return nil
}

func (s *State) putData(id string, m api.Meta, data []byte) {
	s.Data[id], s.versions[id] = data, m.Version.Index
}

func (s *State) putService(o *api.Service) {
	s.versions[o.ID] = o.Meta.Version.Index
	delete(s.Credentials, o.ID)
	if c := o.Spec.Task.GetContainer(); c != nil && c.PullOptions != nil {
		s.Credentials[o.ID] = c.PullOptions.RegistryAuth
	}
}
