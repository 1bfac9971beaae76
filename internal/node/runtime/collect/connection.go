package collect

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// dialTimeout limits the time to connect to a collector.
const dialTimeout = 10 * time.Second

// connection is a connection to a collector that is reopened when it breaks.
type connection struct {
	network, address string
	tls              *tls.Config   // nil: no TLS
	readsAnswers     bool          // the driver reads the collector's answers
	hostPorts        []string      // see Target.HostPorts
	writeTimeout     time.Duration // 0: none

	conn        net.Conn
	stop        func() bool // unregisters the function that closes conn when ctx ends
	connectedAt time.Time
}

func (w *connection) open(ctx context.Context) error {
	if w.conn != nil {
		return nil
	}
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := w.dial(dialCtx)
	if err != nil {
		return err
	}
	w.stop = context.AfterFunc(ctx, func() { _ = conn.Close() })
	if !w.readsAnswers && w.network != "udp" && w.network != "unixgram" {
		// Detect a closed connection by reading, so that no line is lost on it.
		go func() {
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}()
	}
	w.conn, w.connectedAt = conn, time.Now()
	return nil
}

func (w *connection) dial(ctx context.Context) (net.Conn, error) {
	dialer := &net.Dialer{Control: w.checkAddress}
	if w.tls != nil {
		return (&tls.Dialer{NetDialer: dialer, Config: w.tls}).DialContext(ctx, w.network, w.address)
	}
	return dialer.DialContext(ctx, w.network, w.address)
}

// checkAddress returns an error if a name has resolved to an address that the container may not send its log to.
func (w *connection) checkAddress(_, address string, _ syscall.RawConn) error {
	host, port, err := net.SplitHostPort(address)
	if w.hostPorts == nil || err != nil { // the socket of the host's syslog has no port
		return nil
	}
	a, err := netip.ParseAddr(host)
	a = a.WithZone("").Unmap()
	// Link-local addresses are always refused. The host's own (loopback, unspecified), and those that cannot be parsed,
	// are allowed only with one of hostPorts.
	if local := err != nil || a.IsLoopback() || a.IsUnspecified(); a.IsLinkLocalUnicast() || local && !slices.Contains(w.hostPorts, port) {
		return fmt.Errorf("the log address %s leads to the host, which needs the role admin", w.address)
	}
	if inside, err := inContainerNetwork(a); inside || err != nil {
		return cmp.Or(err, fmt.Errorf("the log address %s leads to a container, which needs the role admin: publish its port", w.address))
	}
	return nil
}

// bridgeAlias begins the alias of each bridge that skep creates, for a local network or an overlay.
const bridgeAlias = "skep"

// inContainerNetwork reports whether an address is in the subnet of one of skep's bridges, and is not the host's own there.
// The host reaches all ports of such an address, whoever the container belongs to.
func inContainerNetwork(a netip.Addr) (bool, error) {
	links, err := net.Interfaces()
	for _, link := range links {
		if alias, _ := os.ReadFile("/sys/class/net/" + link.Name + "/ifalias"); !strings.HasPrefix(string(alias), bridgeAlias) {
			continue
		}
		addrs, _ := link.Addrs() // none if it has just been removed
		for _, own := range addrs {
			if p, err := netip.ParsePrefix(own.String()); err == nil && p.Contains(a) && p.Addr() != a {
				return true, nil
			}
		}
	}
	return false, err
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
