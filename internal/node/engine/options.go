package engine

import (
	"io"
	"time"

	"github.com/moby/moby/api/types/container"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// CreateRequest describes the container that Create creates.
type CreateRequest struct {
	Name     string // if empty, a random one
	Request  container.CreateRequest
	Platform *ocispec.Platform
	// Swarm marks the container of a task. Its restarts are left to the agent, and its
	// endpoints name networks as they are.
	Swarm bool
	// EnvFile is a file of secret variables: NAME=VALUE, each followed by a zero byte. It is
	// read whenever a process of the container starts, and its content is not stored.
	EnvFile string
	// Origin limits the volumes and networks that the container gets.
	Origin confine.Origin
	// NoLinkLocal closes link-local addresses to the container, except for DNS.
	NoLinkLocal bool
	// Offline lets the container open connections only within its overlay networks.
	Offline bool
	// Links are created in the container's layer; see labels.Link.
	Links []labels.FileLink
	// Ran is set for a container whose process has already run. It is created in the state exited.
	Ran *Ran
}

// StopOptions are the options of stop and restart. If Timeout is nil, the container's is used.
type StopOptions struct {
	Signal  string
	Timeout *int
}

// RemoveOptions are the options of rm.
type RemoveOptions struct{ Force, Volumes, Link bool }

// ListOptions are the options of ps. Filters has the values of each of the API's filters.
type ListOptions struct {
	All, Size bool
	Limit     int
	Filters   map[string]map[string]bool
}

// LogsOptions are the options of logs. A negative Tail returns all lines.
type LogsOptions struct {
	Stdout, Stderr, Follow bool
	Tail                   int
	Since, Until           time.Time
}

// LogEntry is a line that a container wrote, or a part of a long one.
type LogEntry struct {
	Time    time.Time
	Stream  string // "stdout" or "stderr"
	Line    []byte // with its newline, unless Partial
	Partial bool
	Attrs   map[string]string // what the log options add to each line; read-only
}

// Streams are the client's ends of an attach or exec. A nil one is not connected.
type Streams struct {
	Stdin  io.ReadCloser
	Stdout io.Writer
	Stderr io.Writer // unused with a terminal
	// Kill means that an exec and its children are killed when the client goes. Otherwise they keep running.
	Kill bool
	// Expendable means that an exec and its children are killed first when memory runs out.
	Expendable bool
}

// AttachOptions are the options of attach. Ready, if set, is called when the streams are
// connected and nothing has been copied.
type AttachOptions struct {
	Stream, Logs bool
	DetachKeys   string
	Streams      Streams
	Ready        func()
}

// WaitResult is the result of Wait. Err is set if the wait ended before the container.
type WaitResult struct {
	ExitCode int
	Err      string
}
