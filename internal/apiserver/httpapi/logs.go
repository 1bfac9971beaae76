package httpapi

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// The types of frames that carry output.
const (
	frameStdout = byte(stdcopy.Stdout)
	frameStderr = byte(stdcopy.Stderr)
)

// frame writes p as one frame of Docker's multiplexed stream: the type, three zeros, the
// length in four bytes, then the data.
func frame(w io.Writer, typ byte, p []byte) error {
	buf := make([]byte, 8+len(p))
	buf[0] = typ
	n := len(p)
	buf[4], buf[5], buf[6], buf[7] = byte(n>>24), byte(n>>16), byte(n>>8), byte(n)
	copy(buf[8:], p)
	_, err := w.Write(buf)
	return err
}

// framed is one output stream of a multiplexed connection.
type framed struct {
	w   io.Writer
	typ byte
}

func (f framed) Write(p []byte) (int, error) {
	if err := frame(f.w, f.typ, p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// streamType returns the media type of a container's output for the API version of the client.
func streamType(r *http.Request, tty bool) string {
	if tty || apiBefore(r, "1.42") {
		return types.MediaTypeRawStream
	}
	return types.MediaTypeMultiplexedStream
}

// streamLogs answers with the log entries that read yields. They are multiplexed unless the
// container has a TTY.
func streamLogs(w http.ResponseWriter, r *http.Request, read func(engine.LogsOptions, func(tty bool), func(engine.LogEntry) error) error) error {
	q := r.URL.Query()
	opts, err := logsOptions(q)
	if err != nil {
		return err
	}
	stamps, details := boolParam(q, "timestamps"), boolParam(q, "details")
	var out *batchWriter
	var tty bool
	head := func(hasTTY bool) {
		tty = hasTTY
		out = &batchWriter{to: beginStream(w, streamType(r, tty))}
	}
	err = read(opts, head, func(e engine.LogEntry) error {
		var prefix string
		if details {
			prefix = attrsText(e.Attrs) + " " // Docker writes the space even without attributes
		}
		return writeLog(out, e, tty, stamps, prefix)
	})
	if out == nil {
		return err
	}
	defer out.close()
	return endLogs(r, out, tty, err)
}

func logsOptions(q url.Values) (engine.LogsOptions, error) {
	opts := engine.LogsOptions{
		Stdout: boolParam(q, "stdout"), Stderr: boolParam(q, "stderr"),
		Follow: boolParam(q, "follow"), Tail: tailParam(q.Get("tail")),
	}
	if !opts.Stdout && !opts.Stderr {
		return opts, errs.Invalidf("Bad parameters: you must choose at least one stream")
	}
	var err error
	if opts.Since, err = timeParam(q, "since"); err != nil {
		return opts, err
	}
	opts.Until, err = timeParam(q, "until")
	return opts, err
}

// tailParam parses the number of lines of tail. It returns -1, for all lines, if raw is not a
// number.
func tailParam(raw string) int {
	var n int
	if _, err := fmt.Sscanf(raw, "%d", &n); err != nil || n < 0 || strings.TrimLeft(raw, "0123456789") != "" {
		return -1
	}
	return n
}

// attrsText formats the attributes of a log line for --details as the docker command parses
// them: sorted and escaped.
func attrsText(attrs map[string]string) string {
	var pairs []string
	for _, k := range slices.Sorted(maps.Keys(attrs)) {
		pairs = append(pairs, url.QueryEscape(k)+"="+url.QueryEscape(attrs[k]))
	}
	return strings.Join(pairs, ",")
}

// writeLog writes one log entry: the time if stamps is set, then details, then the line.
func writeLog(w io.Writer, e engine.LogEntry, tty, stamps bool, details string) error {
	var buf bytes.Buffer
	if stamps {
		buf.WriteString(e.Time.UTC().Format("2006-01-02T15:04:05.000000000Z07:00"))
		buf.WriteByte(' ')
	}
	buf.WriteString(details)
	buf.Write(e.Line)
	if tty {
		_, err := w.Write(buf.Bytes())
		return err
	}
	typ := frameStdout
	if e.Stream == "stderr" {
		typ = frameStderr
	}
	return frame(w, typ, buf.Bytes())
}

// endLogs ends a stream of logs. The answer has begun, so an error is written into the stream.
func endLogs(r *http.Request, out io.Writer, tty bool, err error) error {
	switch {
	case err == nil:
		return nil
	case r.Context().Err() != nil:
		return nil
	case tty:
		_, err = io.WriteString(out, lateLogError(err))
		return err
	}
	return frame(out, byte(stdcopy.Systemerr), []byte(lateLogError(err)))
}

func lateLogError(err error) string { return fmt.Sprintf("Error grabbing logs: %v\n", err) }
