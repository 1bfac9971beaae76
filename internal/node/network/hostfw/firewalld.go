package hostfw

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/godbus/dbus/v5"
)

// D-Bus names of firewalld. Its predefined zone "trusted" accepts everything.
const (
	busSocket   = "/run/dbus/system_bus_socket"
	fwName      = "org.fedoraproject.FirewallD1"
	fwPath      = "/org/fedoraproject/FirewallD1"
	fwZone      = fwName + ".zone"
	trustedZone = "trusted"
	// fwTimeout limits all calls of one accept, so that a container does not wait for a daemon that hangs.
	fwTimeout = 5 * time.Second
)

// firewalld adds links to the trusted zone of firewalld, until that is reloaded or restarted. The bus reports
// both. It is used by one goroutine at a time.
type firewalld struct {
	addr    string
	log     *slog.Logger
	changed chan struct{} // capacity 1
	stale   atomic.Bool   // firewalld has changed since the last call

	conn         *dbus.Conn        // nil if it is not connected
	runningKnown bool              // the bus was asked whether firewalld runs
	running      bool              // firewalld runs
	bound        map[string]bool   // links that were added to the zone
	ports        map[zonePort]bool // ports that skep has opened
	opened       []string          // the argument of the last acceptPorts that succeeded
}

func newFirewalld(addr string, log *slog.Logger) *firewalld {
	if addr == "" {
		addr = "unix:path=" + busSocket
	}
	return &firewalld{addr: addr, log: log, changed: make(chan struct{}, 1)}
}

// isRunning reports whether firewalld runs. It forgets what was added before a reload.
func (f *firewalld) isRunning(ctx context.Context) (bool, error) {
	if err := f.connect(ctx); err != nil || f.conn == nil {
		return false, err
	}
	if f.stale.Swap(false) {
		f.runningKnown, f.bound, f.opened = false, nil, nil
	}
	if !f.runningKnown {
		err := f.conn.BusObject().CallWithContext(ctx, "org.freedesktop.DBus.NameHasOwner", 0, fwName).Store(&f.running)
		if err != nil {
			return false, fmt.Errorf("firewalld: %w", err)
		}
		f.runningKnown = true
	}
	return f.running, nil
}

// accept adds the links to the trusted zone, and removes those of earlier calls. It does nothing unless firewalld runs.
func (f *firewalld) accept(ctx context.Context, links []string) error {
	ctx, cancel := context.WithTimeout(ctx, fwTimeout)
	defer cancel()
	if running, err := f.isRunning(ctx); !running {
		return err
	}
	want, errs := map[string]bool{}, []error(nil)
	for _, l := range links {
		if want[l] = true; !f.bound[l] {
			errs = append(errs, f.bind(ctx, l))
		}
	}
	for l := range f.bound {
		if !want[l] {
			errs = append(errs, f.call(ctx, "removeInterface", l, "UNKNOWN_INTERFACE", "ZONE_CONFLICT"))
		}
	}
	err := errors.Join(errs...)
	if f.bound = want; err != nil {
		f.bound = nil // the next call adds all links again
	}
	return err
}

// zonePort is a port such as 80/tcp in a zone. The zone "" is the default one.
type zonePort struct{ zone, port string }

// acceptPorts opens ports in the default zone and in the active ones. It closes only ports that it has opened.
func (f *firewalld) acceptPorts(ctx context.Context, ports []string) error {
	ctx, cancel := context.WithTimeout(ctx, fwTimeout)
	defer cancel()
	// There is nothing to do without firewalld, without ports to open or close, or if the last call opened the same ones.
	if running, err := f.isRunning(ctx); !running || len(ports)+len(f.ports) == 0 || f.opened != nil && slices.Equal(ports, f.opened) {
		return err
	}
	zones, daemon := map[string]map[string][]string{}, f.conn.Object(fwName, fwPath)
	if err := daemon.CallWithContext(ctx, fwZone+".getActiveZones", 0).Store(&zones); err != nil {
		return fmt.Errorf("firewalld: %w", err)
	}
	// Skip drop and block, whose clients the operator has locked out, and trusted, which accepts everything anyway.
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(zones)), func(z string) bool { return z == "drop" || z == "block" || z == trustedZone })
	if f.ports == nil {
		f.ports = map[zonePort]bool{}
	}
	var errs []error
	for _, zone := range append(names, "") {
		for _, port := range ports {
			number, proto, _ := strings.Cut(port, "/")
			// The last argument is a timeout, and 0 means none.
			switch err := daemon.CallWithContext(ctx, fwZone+".addPort", 0, zone, number, proto, int32(0)).Err; {
			case err == nil:
				f.ports[zonePort{zone, port}] = true
				f.log.Info("accepting a port in firewalld", "zone", zone, "port", port)
			case !strings.Contains(err.Error(), "ALREADY_ENABLED"):
				errs = append(errs, fmt.Errorf("firewalld: port %s: %w", port, err))
			}
		}
	}
	for p := range f.ports {
		if slices.Contains(ports, p.port) {
			continue
		}
		number, proto, _ := strings.Cut(p.port, "/")
		if err := daemon.CallWithContext(ctx, fwZone+".removePort", 0, p.zone, number, proto).Err; err != nil && !strings.Contains(err.Error(), "NOT_ENABLED") {
			errs = append(errs, fmt.Errorf("firewalld: port %s: %w", p.port, err))
		} else {
			delete(f.ports, p)
		}
	}
	if f.opened = nil; len(errs) == 0 {
		f.opened = slices.Clone(ports)
	}
	return errors.Join(errs...)
}

func (f *firewalld) close() {
	if f.conn != nil {
		_ = f.conn.Close() // the bus may have gone first
	}
}

// signalChange marks what is known of firewalld as stale, and signals changed.
func (f *firewalld) signalChange() {
	f.stale.Store(true)
	select {
	case f.changed <- struct{}{}:
	default:
	}
}

// bind adds a link to the trusted zone, unless an operator has added it to another one.
func (f *firewalld) bind(ctx context.Context, link string) error {
	err := f.call(ctx, "addInterface", link, "ZONE_ALREADY_SET", "ALREADY_ENABLED", "ZONE_CONFLICT")
	if err == nil {
		f.log.Info("accepting container traffic in firewalld", "zone", trustedZone, "link", link)
	}
	return err
}

// call calls a method of the trusted zone for a link. Errors with one of the harmless codes are ignored.
func (f *firewalld) call(ctx context.Context, method, link string, harmless ...string) error {
	name := strings.Replace(link, "*", "+", 1)
	err := f.conn.Object(fwName, fwPath).CallWithContext(ctx, fwZone+"."+method, 0, trustedZone, name).Err
	if err == nil {
		return nil
	}
	for _, code := range harmless {
		if strings.Contains(err.Error(), code) {
			return nil
		}
	}
	return fmt.Errorf("firewalld: %s %s: %w", method, link, err)
}

// connect connects to the bus, if there is one.
func (f *firewalld) connect(ctx context.Context) error {
	if f.conn != nil && f.conn.Connected() {
		return nil
	}
	f.conn, f.runningKnown, f.bound, f.opened = nil, false, nil, nil
	if path, ok := strings.CutPrefix(f.addr, "unix:path="); ok {
		if _, err := os.Stat(path); err != nil {
			return nil // a host without a bus has no firewalld
		}
	}
	// Dial without ctx, whose end would close the connection: that must outlive this call.
	conn, err := dbus.Dial(f.addr)
	if err != nil {
		return fmt.Errorf("firewalld: %w", err)
	}
	setup := make(chan error, 1)
	go func() { setup <- f.subscribe(conn) }()
	select {
	case err = <-setup:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("firewalld: %w", errors.Join(err, conn.Close()))
	}
	f.conn = conn
	return nil
}

// subscribe authenticates with the bus and subscribes to starts, ends and reloads of firewalld.
func (f *firewalld) subscribe(conn *dbus.Conn) error {
	if err := conn.Auth(nil); err != nil {
		return err
	}
	if err := conn.Hello(); err != nil {
		return err
	}
	if err := conn.AddMatchSignal(dbus.WithMatchInterface(fwName), dbus.WithMatchMember("Reloaded")); err != nil {
		return err
	}
	err := conn.AddMatchSignal(dbus.WithMatchInterface("org.freedesktop.DBus"), dbus.WithMatchMember("NameOwnerChanged"),
		dbus.WithMatchArg(0, fwName))
	if err != nil {
		return err
	}
	signals := make(chan *dbus.Signal, 16)
	conn.Signal(signals)
	go func() {
		for range signals { // until the connection closes
			f.signalChange()
		}
	}()
	return nil
}
