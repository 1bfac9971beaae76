package collect

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// dialTimeout limits the time to connect to a collector.
const dialTimeout = 10 * time.Second

// connection is a connection to a collector that is reopened when it breaks.
type connection struct {
	network, address string
	tls              *tls.Config   // nil: no TLS
	answers          bool          // the driver reads the collector's answers
	writeTimeout     time.Duration // 0: none

	conn  net.Conn
	stop  func() bool // unregisters the function that closes conn when ctx ends
	since time.Time
}

func (w *connection) open(ctx context.Context) error {
	if w.conn != nil {
		return nil
	}
	within, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := w.dial(within)
	if err != nil {
		return err
	}
	w.stop = context.AfterFunc(ctx, func() { _ = conn.Close() })
	if !w.answers && w.network != "udp" && w.network != "unixgram" {
		// Detect a closed connection by reading, so that no line is lost on it.
		go func() {
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}()
	}
	w.conn, w.since = conn, time.Now()
	return nil
}

func (w *connection) dial(ctx context.Context) (net.Conn, error) {
	if w.tls != nil {
		return (&tls.Dialer{Config: w.tls}).DialContext(ctx, w.network, w.address)
	}
	return (&net.Dialer{}).DialContext(ctx, w.network, w.address)
}

// write writes each packet with one call. After an error it closes the connection, which may have received a
// partial packet.
func (w *connection) write(ctx context.Context, packets ...[]byte) error {
	if err := w.open(ctx); err != nil {
		return err
	}
	if w.writeTimeout > 0 {
		_ = w.conn.SetWriteDeadline(time.Now().Add(w.writeTimeout))
	}
	for _, p := range packets {
		if _, err := w.conn.Write(p); err != nil {
			w.disconnect()
			if errors.Is(err, unix.EMSGSIZE) {
				return errTooLarge
			}
			return err
		}
	}
	return nil
}

func (w *connection) disconnect() {
	if w.conn != nil {
		w.stop()
		_ = w.conn.Close()
		w.conn = nil
	}
}
