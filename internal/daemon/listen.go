package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/go-connections/tlsconfig"

	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/errs"
)

// listen opens all sockets in the configuration. If one fails, it closes the others.
func listen(c *Config, log *slog.Logger) (_ []net.Listener, err error) {
	var all []net.Listener
	defer func() {
		if err != nil {
			closeAll(all)
		}
	}()
	for i, host := range c.Hosts {
		if slices.Contains(c.Hosts[:i], host) {
			continue // a duplicate
		}
		proto, addr, ok := strings.Cut(host, "://")
		if !ok {
			proto, addr = "tcp", host
		}
		var ls []net.Listener
		switch proto {
		case "unix":
			ls, err = asSlice(listenUnix(addr, c.Group, log))
		case "tcp":
			ls, err = asSlice(listenTCP(addr, c))
		case "fd":
			ls, err = inherited(c)
		default:
			err = errs.Invalidf("invalid bind address format: %s", host)
		}
		if err != nil {
			return nil, fmt.Errorf("listening on %s: %w", host, err)
		}
		all = append(all, ls...)
	}
	if c.localTLS {
		if l, err := listenTCP(localTLSAddr, c); err != nil {
			log.Warn("the API is not served with TLS", "addr", localTLSAddr, "err", err)
		} else {
			all = append(all, l)
		}
	}
	l, err := listenDocker(c, all, log)
	if err != nil {
		return nil, fmt.Errorf("listening on %s: %w", dockerSocket, err)
	}
	if l != nil {
		all = append(all, l)
	}
	return all, nil
}

// dockerSocket is the default path of Docker clients.
const dockerSocket = "/run/docker.sock"

// listenDocker serves Docker's socket if --docker-socket allows it, otherwise it returns nil. listeners
// are the sockets that are already open. If systemd has opened one of them, Docker's path becomes a
// link to that socket, and the result is nil too. A container that has the socket mounted can then also reach later
// daemons, and a later installation of Docker replaces the link.
func listenDocker(c *Config, listeners []net.Listener, log *slog.Logger) (net.Listener, error) {
	// With "auto", a daemon with another exec root leaves the path to the host's main daemon, beside which it runs.
	if isServed(listeners, dockerSocket) || c.DockerSocket == "never" || c.DockerSocket == "auto" && c.ExecRoot != DefaultExecRoot {
		return nil, nil
	}
	var l net.Listener
	var err error
	if path := systemdSocketPath(listeners); path != "" {
		err = linkSocket(dockerSocket, path)
	} else {
		l, err = listenUnix(dockerSocket, c.Group, log)
	}
	if errdefs.IsConflict(err) && c.DockerSocket == "auto" {
		log.Debug("Docker's socket is served by another process", "socket", dockerSocket)
		return nil, nil
	}
	return l, err
}

// isServed reports whether one of the sockets is at path, or path is a link to it.
func isServed(listeners []net.Listener, path string) bool {
	pathInfo, err := os.Stat(path)
	return slices.ContainsFunc(listeners, func(l net.Listener) bool {
		if l == nil || l.Addr().Network() != "unix" {
			return false
		}
		if strings.HasSuffix(l.Addr().String(), path) {
			return true
		}
		socketInfo, errSocket := os.Stat(l.Addr().String())
		return err == nil && errSocket == nil && os.SameFile(pathInfo, socketInfo)
	})
}

// systemdSocketPath returns the path of the first Unix socket that systemd has passed to the daemon, or
// "". The daemon's own sockets have the type socketFile.
func systemdSocketPath(listeners []net.Listener) string {
	for _, l := range listeners {
		if u, ok := l.(*net.UnixListener); ok {
			return u.Addr().String()
		}
	}
	return ""
}

// linkSocket makes path a relative link to a socket. If another process serves a socket at path, it
// returns a conflict.
func linkSocket(path, to string) error {
	if err := removeStaleSocket(path); err != nil {
		return err
	}
	rel, err := filepath.Rel(filepath.Dir(path), to)
	if err != nil {
		return err
	}
	return os.Symlink(rel, path)
}

// containerdSocket is the default path of containerd clients.
const containerdSocket = "/run/containerd/containerd.sock"

// listenContainerd opens containerd's socket for root, if the host has no containerd, --docker-socket allows it and this
// is the host's main daemon, which has the default exec root. Otherwise it returns nil.
func listenContainerd(c *Config, log *slog.Logger) net.Listener {
	if c.DockerSocket == "never" || c.ExecRoot != DefaultExecRoot {
		return nil
	}
	if _, err := exec.LookPath("containerd"); err == nil {
		return nil // containerd may only be stopped for a moment
	}
	for _, dir := range []string{"/etc", "/lib"} {
		if info, err := os.Stat(dir + "/systemd/system/docker.service"); err == nil && info.Mode().IsRegular() { // not masked
			return nil // a Docker with a containerd of its own would use this socket in its place
		}
	}
	l, err := listenUnix(containerdSocket, rootOnly, log)
	if errdefs.IsConflict(err) {
		return nil
	}
	if err != nil {
		log.Warn("cannot serve containerd's socket: its clients will find no containers", "socket", containerdSocket, "err", err)
		return nil
	}
	return l
}

func asSlice(l net.Listener, err error) ([]net.Listener, error) { return []net.Listener{l}, err }

func closeAll(ls []net.Listener) {
	for _, l := range ls {
		if l != nil {
			l.Close()
		}
	}
}

// rootOnly is the group of sockets that only root can use.
const rootOnly = ""

// listenUnix opens a socket for root and a group. It replaces the socket of a daemon that has
// ended, but not one that another process serves.
func listenUnix(path, group string, log *slog.Logger) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, err
	}
	if err := removeStaleSocket(path); err != nil {
		return nil, err
	}
	// The file gets the mode that the socket has before bind. A umask would also apply to the files that other goroutines
	// create meanwhile, and stay with the processes that they start.
	private := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var chmodErr error
		err := c.Control(func(fd uintptr) { chmodErr = syscall.Fchmod(int(fd), 0o600) })
		return errors.Join(err, chmodErr)
	}}
	l, err := private.Listen(context.Background(), "unix", path)
	if err != nil {
		return nil, err
	}
	if group != rootOnly {
		if err := shareSocket(path, group, log); err != nil {
			l.Close()
			return nil, err
		}
	}
	socketInfo, err := os.Lstat(path)
	if err != nil {
		l.Close()
		return nil, err
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false) // socketFile.Close removes the file, unless it was replaced
	return socketFile{l, path, socketInfo}, nil
}

// removeStaleSocket removes a socket that no process serves. If one does, it returns a conflict.
func removeStaleSocket(path string) error {
	if conn, err := net.DialTimeout("unix", path, time.Second); err == nil {
		conn.Close()
		return errs.Conflictf("another process serves %s", path)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// shareSocket gives a group access to a socket.
func shareSocket(path, group string, log *slog.Logger) error {
	gid, err := groupID(group)
	if err != nil {
		if group != "docker" { // only the default group may be missing; gid is then root's
			return err
		}
		log.Debug("there is no group docker: only root can use the socket", "socket", path, "err", err)
	}
	if err := os.Chown(path, 0, gid); err != nil {
		log.Warn("cannot change the group of the socket", "socket", path, "err", err)
	}
	return os.Chmod(path, 0o660)
}

// socketFile removes its file when it is closed, unless another process has replaced the file.
type socketFile struct {
	net.Listener
	path       string
	socketInfo fs.FileInfo
}

func (s socketFile) Close() error {
	if info, err := os.Lstat(s.path); err == nil && os.SameFile(info, s.socketInfo) {
		os.Remove(s.path)
	}
	return s.Listener.Close()
}

func groupID(name string) (int, error) {
	if g, err := user.LookupGroup(name); err == nil {
		return strconv.Atoi(g.Gid)
	}
	if gid, err := strconv.Atoi(name); err == nil {
		return gid, nil
	}
	return 0, errs.NotFoundf("group %s not found", name)
}

// localTLSAddr is dockerd's default address if TLS is enabled.
const localTLSAddr = "localhost:2376"

// tls returns the TLS configuration of the API on TCP, or nil if TLS is disabled.
func (c *Config) tls() (*tls.Config, error) {
	if !c.TLS {
		return nil, nil
	}
	opts := tlsconfig.Options{CAFile: c.TLSCA, CertFile: c.TLSCert, KeyFile: c.TLSKey, ExclusiveRootPools: true}
	if c.TLSVerify {
		opts.ClientAuth = tls.RequireAndVerifyClientCert
	}
	return tlsconfig.Server(opts)
}

func listenTCP(addr string, c *Config) (net.Listener, error) {
	if _, _, err := net.SplitHostPort(addr); err != nil { // no port: use Docker's default
		port := "2375"
		if c.TLS {
			port = "2376"
		}
		addr = net.JoinHostPort(strings.Trim(addr, "[]"), port)
	}
	conf, err := c.tls()
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	return c.secure(l, conf), nil
}

// secure returns a listener with TLS, or l if conf is nil. It records addresses at which clients
// are not verified.
func (c *Config) secure(l net.Listener, conf *tls.Config) net.Listener {
	if conf == nil || conf.ClientAuth != tls.RequireAndVerifyClientCert {
		c.unverifiedAddrs = append(c.unverifiedAddrs, l.Addr().String())
	}
	if conf == nil {
		return l
	}
	return tls.NewListener(l, conf)
}

// inherited returns the sockets that systemd has passed to the daemon (fd://).
func inherited(c *Config) ([]net.Listener, error) {
	conf, err := c.tls()
	if err != nil {
		return nil, err
	}
	all := slices.DeleteFunc(slices.Clone(takeSockets().own), func(l net.Listener) bool { return l == nil })
	if len(all) == 0 {
		err = errs.Invalidf("no sockets were handed over: is the daemon started by its systemd socket unit?")
	}
	for i, l := range all {
		if l.Addr().Network() == "tcp" {
			all[i] = c.secure(l, conf)
		}
	}
	return all, err
}

// writePid writes the pid file. If the existing file has the pid of a running daemon, it returns an
// error.
func writePid(path string) error {
	if raw, err := faultfs.ReadAtMost(path, 64); err == nil {
		pid, err := strconv.Atoi(strings.TrimSpace(string(raw)))
		if err == nil && pid != os.Getpid() && isDaemon(pid) {
			return errs.Conflictf("process with PID %d is still running (pid file %s)", pid, path)
		}
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(strconv.Itoa(os.Getpid())), 0o644)
}

// isDaemon reports whether a process runs this program's daemon.
func isDaemon(pid int) bool {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil {
		return false
	}
	args := strings.Split(string(raw), "\x00")
	name := filepath.Base(args[0])
	return name == "skepd" || name == "skep" && len(args) > 1 && args[1] == "daemon"
}
