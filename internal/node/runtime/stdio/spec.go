// Package stdio carries a container's output from the shim to its log and to attached clients. It implements
// the log's file format, rotation and reader, and the protocol of the attach socket. The writer runs in the
// shim, so that output is timestamped, logged and rotated even while no daemon is running.
package stdio

import (
	"fmt"
	"net/url"
	"strconv"
	"time"
)

// Scheme is the URI scheme of a task's stdout that the shim serves itself.
const Scheme = "skep"

// Spec tells the shim what to do with a container's output. It is passed as a URI, in the Stdout field of the
// request that creates the task.
type Spec struct {
	Log      string // path of the log file; "" disables the log
	MaxSize  int64  // bytes after which a file is rotated; 0: never
	MaxFiles int    // how many files are kept, the current one included; at least 1
	Compress bool   // compress rotated files
	Attrs    string // added to each line: a JSON object, or ""
	Target   string // the collector, in the logger's format; "" for none
	Socket   string // path of the attach socket
	Exit     string // path of the file for the init process's exit status
}

// URI encodes s as a task's stdout.
func (s Spec) URI() string {
	q := url.Values{}
	q.Set("log", s.Log)
	q.Set("max-size", strconv.FormatInt(s.MaxSize, 10))
	q.Set("max-file", strconv.Itoa(s.MaxFiles))
	if s.Attrs != "" {
		q.Set("attrs", s.Attrs)
	}
	if s.Compress {
		q.Set("compress", "true")
	}
	if s.Target != "" {
		q.Set("target", s.Target)
	}
	q.Set("socket", s.Socket)
	q.Set("exit", s.Exit)
	return Scheme + ":?" + q.Encode()
}

// ParseURI decodes the result of URI. ok is false for a URI of another scheme.
func ParseURI(uri string) (s Spec, ok bool, err error) {
	u, err := url.Parse(uri)
	if err != nil || u.Scheme != Scheme {
		return Spec{}, false, nil
	}
	q, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return Spec{}, true, fmt.Errorf("stdio %q: %w", uri, err)
	}
	s = Spec{Log: q.Get("log"), Compress: q.Get("compress") != "", Attrs: q.Get("attrs"), Target: q.Get("target"), Socket: q.Get("socket"), Exit: q.Get("exit")}
	if s.MaxSize, err = strconv.ParseInt(q.Get("max-size"), 10, 64); err != nil {
		return Spec{}, true, fmt.Errorf("stdio max-size: %w", err)
	}
	if s.MaxFiles, err = strconv.Atoi(q.Get("max-file")); err != nil {
		return Spec{}, true, fmt.Errorf("stdio max-file: %w", err)
	}
	return s, true, nil
}

// Stream identifies stdout or stderr.
type Stream byte

// The streams. A container with a terminal has only Stdout.
const (
	Stdout Stream = 1
	Stderr Stream = 2
)

func (s Stream) String() string {
	if s == Stderr {
		return "stderr"
	}
	return "stdout"
}

// Exit is the exit status of a container's init process. The shim writes it to the file Spec.Exit.
type Exit struct {
	Code int       `json:"code"`
	At   time.Time `json:"at"`
	// Reason says why the process was lost, if the daemon found no exit status. The file never has it.
	Reason string `json:"-"`
}
