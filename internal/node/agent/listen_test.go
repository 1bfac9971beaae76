package agent

import (
	"net"
	"os"
	"testing"
)

func TestListeningReportsOpenPorts(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := uint32(l.Addr().(*net.TCPAddr).Port)
	waiting := func() int {
		t.Helper()
		open, err := listening(os.Getpid())
		if n, is := open[port]; err == nil && is {
			return n
		}
		t.Fatalf("port %d is open, but listening = %v, %v", port, open, err)
		return 0
	}
	if n := waiting(); n != 0 {
		t.Errorf("%d connections wait", n)
	}
	// It is open already: this returns at once, else the test hangs for listenWait.
	awaitListener(t.Context(), kernelSockets{}, os.Getpid(), []uint32{port})
	c, err := net.Dial("tcp4", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if n := waiting(); n != 1 {
		t.Errorf("%d pending connections, want 1", n)
	}
	if c, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if n := waiting(); n != 0 {
		t.Errorf("%d pending connections after Accept, want 0", n)
	}
	l.Close()
	open, err := listening(os.Getpid())
	if _, is := open[port]; is || err != nil {
		t.Errorf("port %d is closed, but listening = %v, %v", port, open, err)
	}
	if _, err := listening(1 << 30); err == nil {
		t.Error("listening succeeded for a process that does not exist")
	}
}
