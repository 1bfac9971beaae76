package probe

import "testing"

// TestFrame: a frame survives a round trip, and a corrupted one is rejected.
func TestFrame(t *testing.T) {
	a := []byte{2, 0x42, 1, 2, 3, 4}
	for _, encrypted := range []bool{false, true} {
		for _, p := range []Packet{{"run", "node", MinSize, false}, {"run", "node", 1451, false}, {"run", "node", MinSize, true}} {
			if encrypted && p.Offload {
				continue
			}
			b := p.frame(a, a, encrypted)
			if got, ok := read(b); !ok || got != p {
				t.Errorf("%+v was read as %+v, %t", p, got, ok)
			}
			if b[0] = 0; p.Offload {
				if _, ok := read(b); ok {
					t.Error("a packet without a valid checksum is accepted")
				}
			}
			if _, ok := read(b[:len(b)-1]); ok {
				t.Errorf("truncated packet %+v is accepted", p)
			}
			if b[vnetHeader+ethernet+ip+udp]++; !encrypted {
				if _, ok := read(b); ok {
					t.Errorf("%+v passes with another checksum", p)
				}
			}
		}
	}
	if Fits("a b") || Fits(string(make([]byte, MinSize))) || !Fits("m5x1qk0u9y2vq1z3q6c7w8e9r", "m5x1qk0u9y2vq1z3q6c7w8e9r") {
		t.Error("Fits accepts an invalid name or rejects valid ones")
	}
}

func FuzzRead(f *testing.F) {
	f.Add(Packet{"run", "node", MinSize, false}.frame(make([]byte, 6), make([]byte, 6), false))
	f.Add(Packet{"run", "node", MinSize, false}.frame(make([]byte, 6), make([]byte, 6), true))
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, ok := read(b); ok && !Fits(p.Run, p.From) {
			t.Errorf("%+v", p)
		}
	})
}
