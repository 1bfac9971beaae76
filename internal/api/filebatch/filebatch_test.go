package filebatch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tonistiigi/fsutil/types"
)

// pipe is a stream that buffers sent messages for its receiver.
type pipe struct {
	mu   sync.Mutex
	sent [][]byte
}

func (p *pipe) waiting() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.sent)
}

func (p *pipe) Context() context.Context { return context.Background() }

func (p *pipe) SendMsg(m any) error {
	raw, err := m.(*types.Packet).MarshalVT()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent = append(p.sent, raw)
	return err
}

func (p *pipe) RecvMsg(m any) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.sent) == 0 {
		return io.EOF
	}
	next := p.sent[0]
	p.sent = p.sent[1:]
	return m.(*types.Packet).UnmarshalVT(next)
}

// TestBatching: packets that are sent at once are batched, flushed after a delay, and received one by one.
func TestBatching(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{}
		s := New(p)
		var sent []string
		for i := range 200 {
			m := &types.Packet{Type: types.PACKET_STAT, Stat: &types.Stat{Path: fmt.Sprint("a", i)}}
			if i%3 == 0 {
				m = &types.Packet{Type: types.PACKET_DATA, ID: uint32(i), Data: make([]byte, i*10)}
			}
			if i == 199 {
				m = &types.Packet{} // the end of a list, which encodes to no bytes
			}
			if err := s.SendMsg(m); err != nil {
				t.Fatal(err)
			}
			sent = append(sent, m.String())
		}
		atOnce := p.waiting()
		time.Sleep(maxDelay)
		synctest.Wait()
		if atOnce != 1 || p.waiting() != 2 { // 66 kB: a full one, and the rest
			t.Errorf("%d messages at once, %d soon", atOnce, p.waiting())
		}
		for i, want := range sent {
			var got types.Packet
			if err := s.RecvMsg(&got); err != nil || got.String() != want {
				t.Fatalf("packet %d: %v, want %v, %v", i, &got, want, err)
			}
		}
		if err := s.RecvMsg(&types.Packet{}); !errors.Is(err, io.EOF) {
			t.Errorf("RecvMsg after the last packet: %v, want EOF", err)
		}
	})
}

// TestNamesOfAnyBytes: a file's name need not be valid UTF-8.
func TestNamesOfAnyBytes(t *testing.T) {
	var got types.Packet
	raw, err := codec{}.Marshal(&types.Packet{Stat: &types.Stat{Path: "a\xff"}})
	if err == nil {
		err = codec{}.Unmarshal(raw, &got)
	}
	if err != nil || got.Stat.GetPath() != "a\xff" {
		t.Errorf("%v, %v", &got, err)
	}
}

func TestTruncatedBatch(t *testing.T) {
	for _, raw := range []string{"\x05abc", "\xff", "\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01a"} {
		p := &pipe{}
		if err := p.SendMsg(&types.Packet{Data: []byte(raw)}); err != nil {
			t.Fatal(err)
		}
		if err := New(p).RecvMsg(&types.Packet{}); !errors.Is(err, errTruncated) {
			t.Errorf("%q: %v", raw, err)
		}
	}
}

// FuzzRecv: any input results in packets or an error, and terminates.
func FuzzRecv(f *testing.F) {
	f.Add([]byte("\x00\x02\x08\x01"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		p := &pipe{}
		if err := p.SendMsg(&types.Packet{Data: raw}); err != nil {
			t.Fatal(err)
		}
		s := New(p)
		for n := 0; s.RecvMsg(&types.Packet{}) == nil; n++ {
			if n > len(raw) {
				t.Fatalf("decoded %d packets from only %d bytes", n, len(raw))
			}
		}
	})
}
