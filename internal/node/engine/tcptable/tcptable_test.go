package tcptable

import (
	"net"
	"os"
	"testing"
)

func TestAListenerIsFoundWithItsAddress(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.9:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	found, port := false, uint32(l.Addr().(*net.TCPAddr).Port)
	err = Each(os.Getpid(), func(s Socket) bool {
		found = found || s.State == Listen && s.Port == port && s.Addr.String() == "127.0.0.9"
		return true
	})
	if !found || err != nil {
		t.Errorf("found %v, error %v", found, err)
	}
}
