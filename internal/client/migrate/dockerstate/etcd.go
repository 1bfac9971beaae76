package dockerstate

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// This file parses etcd's formats itself, because etcd's own packages repair a log that they read, and would link
// etcd's server into the program.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var errChecksum = errors.New("wrong checksum")

// Types of the records of a log.
const (
	entryRecord    = 2
	stateRecord    = 3
	checksumRecord = 4 // the first of a segment: the checksum so far
)

// raftLog is the content of all segments.
type raftLog struct {
	entries []raftpb.Entry
	commit  uint64
}

// readLog reads the segments. The last one ends at its first damaged record, since it may have been copied during a write.
func readLog(segments [][]byte) (log raftLog, err error) {
	for i, segment := range segments {
		if err := log.read(segment); err != nil && i < len(segments)-1 {
			return log, fmt.Errorf("segment %d of the log: %w", i+1, err)
		}
	}
	return log, nil
}

// read adds the records of a segment. Each record follows a header of eight bytes, of which the first seven have the
// length of the record and the last has that of its padding.
func (l *raftLog) read(segment []byte) error {
	var sum uint32
	for len(segment) >= 8 {
		frame := binary.LittleEndian.Uint64(segment)
		if frame == 0 { // segments are allocated in advance
			break
		}
		length, padding := frame&(1<<56-1), frame>>56&7
		if segment = segment[8:]; length+padding > uint64(len(segment)) {
			return errors.New("a record is cut off")
		}
		numbers, data, err := readMessage(segment[:length])
		if err != nil {
			return err
		}
		kind, want := numbers[1], uint32(numbers[2])
		if sum = crc32.Update(sum, castagnoli, data); kind == checksumRecord {
			sum = want
		} else if sum != want {
			return errChecksum
		}
		if err := l.add(kind, data); err != nil {
			return err
		}
		segment = segment[length+padding:]
	}
	return nil
}

func (l *raftLog) add(kind uint64, data []byte) error {
	switch kind {
	case entryRecord:
		var e raftpb.Entry
		if err := e.Unmarshal(data); err != nil {
			return err
		}
		for len(l.entries) > 0 && l.entries[len(l.entries)-1].Index >= e.Index { // a new leader has replaced them
			l.entries = l.entries[:len(l.entries)-1]
		}
		l.entries = append(l.entries, e)
	case stateRecord:
		var s raftpb.HardState
		if err := s.Unmarshal(data); err != nil {
			return err
		}
		l.commit = s.Commit
	}
	return nil
}

func readSnapshot(file []byte) (s raftpb.Snapshot, err error) {
	numbers, data, err := readMessage(file)
	if err != nil {
		return s, err
	}
	if len(data) == 0 || crc32.Checksum(data, castagnoli) != uint32(numbers[1]) { // field 1 is the checksum
		return s, errChecksum
	}
	return s, s.Unmarshal(data)
}

// readMessage parses a protocol buffer with up to two numbers, which it returns by their fields, and one field of bytes.
func readMessage(b []byte) (numbers [3]uint64, data []byte, err error) {
	for len(b) > 0 {
		field, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return numbers, nil, protowire.ParseError(n)
		}
		switch b = b[n:]; {
		case kind == protowire.BytesType:
			data, n = protowire.ConsumeBytes(b)
		case kind == protowire.VarintType && int(field) < len(numbers):
			numbers[field], n = protowire.ConsumeVarint(b)
		default:
			return numbers, nil, fmt.Errorf("unknown field %d", field)
		}
		if n < 0 {
			return numbers, nil, protowire.ParseError(n)
		}
		b = b[n:]
	}
	return numbers, data, nil
}
