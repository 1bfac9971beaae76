package shim

import (
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"time"

	"github.com/skep-dev/skep/internal/node/runtime/fdstore"
)

// hold runs the holder of package fdstore on file descriptor 3. It also ends if the socket's file is deleted,
// because no daemon can connect then.
func hold() error {
	runtime.GOMAXPROCS(1)
	_ = os.WriteFile("/proc/self/comm", []byte("skep-sockets"), 0) // its name in ps and top
	file := os.NewFile(3, "socket")
	l, err := net.FileListener(file)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	_ = file.Close()
	listener, ok := l.(*net.UnixListener)
	if !ok {
		return errors.New("file descriptor 3 is not a Unix socket")
	}
	path := l.Addr().String()
	original, err := os.Stat(path)
	if err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- fdstore.Hold(listener) }()
	for {
		select {
		case err := <-ended:
			return err
		case <-time.After(idleTimeout):
		}
		if current, err := os.Stat(path); errors.Is(err, os.ErrNotExist) || err == nil && !os.SameFile(original, current) {
			return nil
		}
	}
}
