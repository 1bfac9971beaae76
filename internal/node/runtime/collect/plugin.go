package collect

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/skep-dev/skep/internal/disk/socketfile"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/keylock"
)

// Plugin is a managed log plugin as the destination of one container's lines.
type Plugin struct {
	Socket string // on the host
	// Dir is the host's directory for FIFOs, which the plugin has read-only at Path.
	Dir, Path string
	Info      PluginInfo
}

// PluginInfo describes a container to a log plugin, in Docker's protocol.
type PluginInfo struct {
	Config                               map[string]string
	ContainerID, ContainerName           string
	ContainerEntrypoint                  string
	ContainerArgs                        []string
	ContainerImageID, ContainerImageName string
	ContainerCreated                     time.Time
	ContainerEnv                         []string
	ContainerLabels                      map[string]string
	LogPath, DaemonName                  string
}

const (
	pluginTimeout   = 5 * time.Second // for a call
	pluginPoll      = time.Second     // how soon a restart of the plugin is noticed
	maxPluginAnswer = 4 << 10
	maxPluginBuffer = 256 << 10 // bytes at which the records that the plugin has read are discarded
)

// refusedError is a plugin's own error message.
type refusedError string

func (e refusedError) Error() string { return string(e) }

// pluginDriver writes length-prefixed protobuf records to a FIFO that a plugin reads. A plugin that was restarted gets
// a new FIFO, which begins with the records that it had not read.
type pluginDriver struct {
	Plugin
	name     string
	watching bool // watch has been started

	busy    keylock.Mutex // guards the fields below
	fifo    *os.File      // nil while the plugin has none
	socket  os.FileInfo   // of the process that has the FIFO
	records []byte        // begins with a record
	written int           // the bytes of records that were written to the FIFO
	closed  bool
}

func newPluginDriver(t Target) *pluginDriver {
	return &pluginDriver{Plugin: *t.Plugin, name: t.Driver, busy: keylock.NewMutex()}
}

func (d *pluginDriver) open(ctx context.Context) error {
	d.busy.Lock()
	defer d.busy.Unlock()
	return d.flush(ctx)
}

func (d *pluginDriver) send(ctx context.Context, l line) error {
	d.busy.Lock()
	defer d.busy.Unlock()
	if err := d.flush(ctx); err != nil {
		return err
	}
	if len(d.records) > maxPluginBuffer {
		d.discardRead()
	}
	d.records = appendRecord(d.records, l)
	_ = d.flush(ctx) // the line is accepted: the next flush writes what is left
	return nil
}

// appendRecord appends a LogEntry of Docker's protocol, after its length.
func appendRecord(to []byte, l line) []byte {
	text := func(b []byte, n protowire.Number, v string) []byte {
		return protowire.AppendString(protowire.AppendTag(b, n, protowire.BytesType), v)
	}
	number := func(b []byte, n protowire.Number, v uint64) []byte {
		return protowire.AppendVarint(protowire.AppendTag(b, n, protowire.VarintType), v)
	}
	start := len(to)
	to = append(to, 0, 0, 0, 0) // the length, filled in below
	// The fields are 1 source, 2 time, 3 line, 4 partial, and 5 its metadata: 1 last, 2 id, 3 ordinal.
	to = text(number(text(to, 1, l.stream.String()), 2, uint64(l.at.UnixNano())), 3, l.text)
	if p := l.part; p != nil {
		metadata := number(text(number(nil, 1, protowire.EncodeBool(p.last)), 2, p.id), 3, uint64(p.n))
		to = text(number(to, 4, 1), 5, string(metadata))
	}
	binary.BigEndian.PutUint32(to[start:], uint32(len(to)-start-4))
	return to
}

// flush connects if necessary, and writes all records. It blocks while the plugin does not read.
func (d *pluginDriver) flush(ctx context.Context) error {
	if !d.watching {
		d.watching = true
		go d.watch(ctx)
	}
	for {
		if d.fifo == nil {
			if err := d.connect(ctx); err != nil {
				return fmt.Errorf("plugin %s: %w", d.name, err)
			}
		}
		if d.written == len(d.records) {
			return nil
		}
		_ = d.fifo.SetWriteDeadline(time.Now().Add(pluginPoll))
		n, err := d.fifo.Write(d.records[d.written:])
		if d.written += n; !errors.Is(err, os.ErrDeadlineExceeded) || ctx.Err() != nil {
			return err
		}
		d.disconnectIfRestarted()
	}
}

// watch reconnects to a restarted plugin, even if the container writes nothing more.
func (d *pluginDriver) watch(ctx context.Context) {
	tick := time.NewTicker(pluginPoll)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if !d.busy.TryLock() {
			continue // a running flush checks for a restart itself
		}
		if !d.closed {
			d.disconnectIfRestarted()
			_ = d.flush(ctx) // send reports the error
		}
		d.busy.Unlock()
	}
}

// connect gives the plugin a new FIFO.
func (d *pluginDriver) connect(ctx context.Context) (err error) {
	if d.socket, err = os.Lstat(d.Socket); err != nil {
		return errors.New("it does not run")
	}
	path := filepath.Join(d.Dir, ident.New())
	if err := unix.Mkfifo(path, 0o644); err != nil {
		return &os.PathError{Op: "mkfifo", Path: path, Err: err}
	}
	// The driver opens the FIFO for reading too, so that unread records stay in it when the plugin exits.
	if d.fifo, err = os.OpenFile(path, os.O_RDWR|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	if err = d.call(ctx, "StartLogging", &d.Info); err != nil {
		d.disconnect()
	}
	return err
}

// disconnectIfRestarted closes the FIFO if the plugin's socket is gone or has been replaced.
func (d *pluginDriver) disconnectIfRestarted() {
	if d.fifo == nil {
		return
	}
	if current, err := os.Lstat(d.Socket); err != nil || !os.SameFile(current, d.socket) || !current.ModTime().Equal(d.socket.ModTime()) {
		d.disconnect()
	}
}

func (d *pluginDriver) disconnect() {
	d.discardRead()
	_ = d.fifo.Close()
	_ = os.Remove(d.fifo.Name())
	d.fifo, d.written = nil, 0
}

// discardRead removes the records that the plugin has read completely.
func (d *pluginDriver) discardRead() {
	read, end := d.written-d.unread(), 0
	for end < read {
		next := end + 4 + int(binary.BigEndian.Uint32(d.records[end:]))
		if next > read {
			break
		}
		end = next
	}
	d.records, d.written = bytes.Clone(d.records[end:]), d.written-end
}

// unread returns the number of bytes in the FIFO.
func (d *pluginDriver) unread() (n int) {
	if raw, err := d.fifo.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.TIOCINQ) })
	}
	return n
}

// close waits until the plugin has read all records or ctx ends, and then tells it that the container has stopped.
func (d *pluginDriver) close(ctx context.Context) {
	d.busy.Lock()
	defer d.busy.Unlock()
	d.closed = true
	for ctx.Err() == nil && len(d.records) > 0 {
		if d.disconnectIfRestarted(); d.flush(ctx) == nil && d.unread() == 0 {
			break
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
		}
	}
	if d.fifo != nil {
		_ = d.call(context.WithoutCancel(ctx), "StopLogging", nil) // the plugin also sees the end of the FIFO
		d.disconnect()
	}
}

// call calls a method of the plugin for the current FIFO.
func (d *pluginDriver) call(ctx context.Context, method string, info *PluginInfo) error {
	ctx, cancel := context.WithTimeout(ctx, pluginTimeout)
	defer cancel()
	body, err := json.Marshal(struct {
		File string
		Info *PluginInfo `json:",omitempty"`
	}{filepath.Join(d.Path, filepath.Base(d.fifo.Name())), info})
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://plugin/LogDriver."+method, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/vnd.docker.plugins.v1.2+json")
	resp, err := (&http.Transport{
		DisableKeepAlives: true, MaxResponseHeaderBytes: maxPluginAnswer,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return socketfile.Dial(ctx, d.Socket) },
	}).RoundTrip(req)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%s: no answer within %s", method, pluginTimeout)
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var answer struct{ Err string }
	_ = json.NewDecoder(io.LimitReader(resp.Body, maxPluginAnswer)).Decode(&answer) // some plugins send no body
	if answer.Err != "" || resp.StatusCode != http.StatusOK {
		return refusedError(oneLine(cmp.Or(answer.Err, method+": "+resp.Status)))
	}
	return nil
}
