// Package loglines searches the log streams of the Engine API and splits them into lines. The stack commands and the
// dashboard read logs with it.
package loglines

import (
	"bytes"
	"io"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
)

// maxLine is the number of bytes that are kept until a line ends. Longer lines are split.
const maxLine = 64 << 10

// Line is a line of a log.
type Line struct {
	Time   time.Time
	Stamp  string // the time as the daemon writes it; "" for a line without one, such as an error of the daemon
	Task   string // the task's ID; "" without details
	Text   string
	Errors bool // written to stderr
	More   bool // the line was split, and continues in the next Line of its stream
}

// Format says how a stream is written.
type Format struct {
	Raw     bool // by a container with a terminal: stdout and stderr are one stream
	Details bool // each line begins with the attributes of its task
}

// Read calls yield for each line of a stream that was requested with timestamps.
func (f Format) Read(r io.Reader, yield func(Line) error) error {
	var last time.Time
	newWriter := func(isStderr bool) *lines {
		return &lines{yield: func(text string, more bool) error {
			line := Line{Time: last, Text: text, Errors: isStderr, More: more}
			stamp, rest, _ := strings.Cut(text, " ")
			if at, err := time.Parse(time.RFC3339Nano, stamp); err == nil {
				last, line.Time, line.Stamp, line.Text = at, at, stamp, rest
				if f.Details {
					line.Task, line.Text = withoutDetails(rest)
				}
			}
			return yield(line)
		}}
	}
	out, errs := newWriter(false), newWriter(true)
	var err error
	if f.Raw {
		_, err = io.Copy(out, r)
	} else {
		_, err = stdcopy.StdCopy(out, errs, r)
	}
	if err != nil {
		return err
	}
	if err := out.flush(); err != nil {
		return err
	}
	return errs.flush()
}

// withoutDetails splits a line from the details before it, which name its task.
func withoutDetails(line string) (task, text string) {
	details, text, _ := strings.Cut(line, " ")
	_, task, _ = strings.Cut(details, "com.docker.swarm.task.id=")
	task, _, _ = strings.Cut(task, ",")
	return task, text
}

// lines splits a stream into lines.
type lines struct {
	yield func(text string, more bool) error
	rest  []byte
}

// Write implements io.Writer.
func (l *lines) Write(p []byte) (int, error) {
	l.rest = append(l.rest, p...)
	for {
		i := bytes.IndexByte(l.rest, '\n')
		if i < 0 && len(l.rest) < maxLine {
			return len(p), nil
		}
		next := i + 1
		if i < 0 {
			i, next = len(l.rest), len(l.rest)
		}
		if err := l.yield(string(l.rest[:i]), i == len(l.rest)); err != nil {
			return 0, err
		}
		l.rest = l.rest[next:]
	}
}

func (l *lines) flush() error {
	if len(l.rest) == 0 {
		return nil
	}
	return l.yield(string(l.rest), false)
}
