package dockerstate

import (
	"archive/tar"
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/moby/swarmkit/v2/api"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/crypto/nacl/secretbox"
	"google.golang.org/protobuf/encoding/protowire"
)

// These tests write the formats themselves. TestMigrateSwarm reads the files of a real Docker.

var (
	dataKey, nextKey, lockKey = &[32]byte{1}, &[32]byte{2}, &[32]byte{3}

	unlockKey = "SWMKEY-1-" + base64.RawStdEncoding.EncodeToString(lockKey[:])
)

func encode(m interface{ Marshal() ([]byte, error) }) []byte {
	b, _ := m.Marshal()
	return b
}

// seal seals a payload, unless key is nil.
func seal(plain []byte, key *[32]byte) []byte {
	r, nonce := &api.MaybeEncryptedRecord{Data: plain}, &[24]byte{7}
	if key != nil {
		r.Algorithm, r.Data, r.Nonce = api.MaybeEncryptedRecord_NACLSecretboxSalsa20Poly1305, secretbox.Seal(nil, plain, nonce, key), nonce[:]
	}
	return encode(r)
}

func message(data []byte, numbers ...uint64) (b []byte) {
	for i, n := range numbers {
		b = protowire.AppendVarint(protowire.AppendTag(b, protowire.Number(i+1), protowire.VarintType), n)
	}
	return protowire.AppendBytes(protowire.AppendTag(b, protowire.Number(len(numbers)+1), protowire.BytesType), data)
}

type record struct {
	kind uint64
	data []byte
}

func segment(records ...record) (b []byte) {
	sum := uint32(99)
	for _, r := range append([]record{{kind: checksumRecord}}, records...) {
		sum = crc32.Update(sum, castagnoli, r.data)
		m := message(r.data, r.kind, uint64(sum))
		frame, padding := uint64(len(m)), (8-len(m)%8)%8
		if padding > 0 {
			frame |= uint64(0x80|padding) << 56
		}
		b = slices.Concat(binary.LittleEndian.AppendUint64(b, frame), m, make([]byte, padding))
	}
	return b
}

func commit(index uint64) record {
	return record{stateRecord, encode(&raftpb.HardState{Commit: index})}
}

func secret(id string) *api.Secret {
	return &api.Secret{ID: id, Meta: api.Meta{Version: api.Version{Index: 1}}, Spec: api.SecretSpec{Data: []byte("of " + id)}}
}

func entry(index uint64, key *[32]byte, id string) record {
	request := &api.InternalRaftRequest{Action: []api.StoreAction{{Target: &api.StoreAction_Secret{Secret: secret(id)}}}}
	return record{entryRecord, encode(&raftpb.Entry{Index: index, Data: seal(encode(request), key)})}
}

// snapshot returns one at index 2, with the secret old and the service web.
func snapshot(key *[32]byte) []byte {
	container := &api.ContainerSpec{PullOptions: &api.ContainerSpec_PullOptions{RegistryAuth: "login"}}
	web := &api.Service{ID: "web", Spec: api.ServiceSpec{Task: api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: container}}}}
	all := &api.Snapshot{Store: api.StoreSnapshot{Secrets: []*api.Secret{secret("old")}, Services: []*api.Service{web}}}
	data := encode(&raftpb.Snapshot{Data: seal(encode(all), key), Metadata: raftpb.SnapshotMetadata{Index: 2}})
	return message(data, uint64(crc32.Checksum(data, castagnoli)))
}

func lockedKeyFile() []byte {
	header := func(key *[32]byte) string { return base64.StdEncoding.EncodeToString(seal(key[:], lockKey)) }
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Headers: map[string]string{"raft-dek": header(dataKey), "raft-dek-pending": header(nextKey)}})
}

func archive(key, snap []byte, segments ...[]byte) *bytes.Buffer {
	files := map[string][]byte{keyFile: key, snapDir + "/1.snap": snap}
	for i, s := range segments {
		files[fmt.Sprint(logDir, "/", i, ".wal")] = s
	}
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for name, data := range files {
		_ = w.WriteHeader(&tar.Header{Name: name, Size: int64(len(data))}) // a buffer does not fail
		_, _ = w.Write(data)
	}
	w.Close()
	return &b
}

func TestOnlyWholeAndCommittedEntriesCount(t *testing.T) {
	both := segment(entry(3, dataKey, "a"), commit(3), entry(4, nextKey, "b"))
	flipped := slices.Clone(both)
	flipped[len(flipped)-12] ^= 1
	for name, c := range map[string]struct {
		segments [][]byte
		shown    string // the id of a secret
		want     string // the secrets, or a part of the error
	}{
		"uncommitted":          {[][]byte{both}, "old", "a old"},
		"shown by the API":     {[][]byte{both}, "b", "a b old"},
		"allocated in advance": {[][]byte{slices.Concat(both, make([]byte, 100))}, "b", "a b old"},
		"replaced":             {[][]byte{both, segment(entry(4, dataKey, "c"), commit(4))}, "old", "a c old"},
		"before the snapshot":  {[][]byte{segment(entry(2, lockKey, "x"), commit(2))}, "old", "old"},
		"torn":                 {[][]byte{both[:len(both)-9]}, "a", "a old"},
		"torn too early":       {[][]byte{flipped}, "b", "the log ends at entry 3"},
		"damaged":              {[][]byte{flipped, segment()}, "a", "wrong checksum"},
		"with a gap":           {[][]byte{segment(entry(4, dataKey, "b"), commit(4))}, "old", "lacks entry 3"},
	} {
		s, err := Read(archive(lockedKeyFile(), snapshot(dataKey), c.segments...), unlockKey, map[string]uint64{c.shown: 1})
		if err != nil {
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: %v, want %s", name, err, c.want)
			}
		} else if got := strings.Join(slices.Sorted(maps.Keys(s.Data)), " "); got != c.want || s.Credentials["web"] != "login" || string(s.Data["old"]) != "of old" {
			t.Errorf("%s: the secrets are %s, want %s; credentials: %v", name, got, c.want, s.Credentials)
		}
	}
}

func TestAWrongKeyAndADamagedSnapshotAreRefused(t *testing.T) {
	for _, key := range []string{"", "SWMKEY-1-" + strings.Repeat("A", 43), "é"} {
		if _, err := Read(archive(lockedKeyFile(), snapshot(dataKey)), key, nil); !errors.Is(err, ErrLocked) {
			t.Errorf("%q: %v", key, err)
		}
	}
	damaged := snapshot(dataKey)
	damaged[len(damaged)-3] ^= 1
	if _, err := Read(archive(lockedKeyFile(), damaged), unlockKey, nil); !errors.Is(err, errChecksum) {
		t.Error(err)
	}
}

// FuzzRead also puts payloads behind right checksums and seals, where random bytes would never get.
func FuzzRead(f *testing.F) {
	f.Add(lockedKeyFile(), snapshot(dataKey), segment(entry(3, nil, "a"), commit(3)), entry(3, nil, "a").data)
	f.Add(lockedKeyFile(), snapshot(nil), segment(), encode(&api.Snapshot{Store: api.StoreSnapshot{Secrets: []*api.Secret{secret("a")}}}))
	f.Fuzz(func(t *testing.T, key, snap, log, payload []byte) {
		sealed := encode(&raftpb.Snapshot{Data: seal(payload, nil)})
		for _, files := range []*bytes.Buffer{
			bytes.NewBuffer(log), archive(key, snap, log),
			archive(lockedKeyFile(), snapshot(nil), segment(record{entryRecord, payload}, commit(3))),
			archive(lockedKeyFile(), snapshot(nil), segment(record{entryRecord, encode(&raftpb.Entry{Index: 3, Data: seal(payload, nil)})}, commit(3))),
			archive(lockedKeyFile(), message(sealed, uint64(crc32.Checksum(sealed, castagnoli)))),
		} {
			if s, err := Read(files, unlockKey, nil); (s == nil) == (err == nil) {
				t.Errorf("state %v, error %v", s, err)
			}
		}
	})
}
