package dashboard

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/loglines"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	maxBatch  = 500                    // lines that are sent at once
	batchTime = 100 * time.Millisecond // after which fewer are sent
	maxTail   = 5000                   // lines that a browser shows
	maxText   = 10_000                 // characters of a line
)

// logLine is a line as the page gets it.
type logLine struct {
	At     string `json:"at,omitempty"`
	Who    string `json:"who,omitempty"`
	Errors bool   `json:"err,omitempty"`
	Text   string `json:"text"`
}

// logs streams the log of a service, a task or a container. With q it has only the lines that
// contain this text.
func (h *Handler) logs(w http.ResponseWriter, r *http.Request, v *visit) {
	if !h.streams.enter(v.User) {
		http.Error(w, "too many pages are open", http.StatusServiceUnavailable)
		return
	}
	defer h.streams.leave(v.User)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	s := newStream(w)
	last := r.Header.Get("Last-Event-ID") // set by a browser that reconnects: the time of its last line
	log, err := v.openLog(ctx, last)
	if err != nil {
		_ = s.write(fmt.Appendf(nil, "event: fail\ndata: %s\n\n", strings.Join(strings.Fields(message(err)), " ")))
		return
	}
	defer log.Close()
	lines, done := make(chan loglines.Line), make(chan error, 1)
	go func() {
		done <- log.format.Read(log, func(l loglines.Line) error {
			select {
			case lines <- l:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}()
	query := strings.ToLower(r.FormValue("q"))
	tick := time.NewTicker(batchTime)
	defer tick.Stop()
	var out []logLine
	send := func() (err error) {
		if len(out) > 0 {
			err = s.send(last, out)
		} else {
			err = s.beat()
		}
		out = out[:0]
		return err
	}
	for err == nil {
		select {
		case l := <-lines:
			// Skip lines that a reconnecting browser has already. Stamps have a fixed width, so they compare as strings.
			if l.Stamp != "" && l.Stamp <= r.Header.Get("Last-Event-ID") {
				continue
			}
			last = max(last, l.Stamp)
			if text := plain(l.Text); strings.Contains(strings.ToLower(text), query) {
				out = append(out, logLine{At: l.Stamp, Who: log.taskName(ctx, l.Task), Errors: l.Errors, Text: text})
			}
			if len(out) >= maxBatch {
				err = send()
			}
		case <-tick.C:
			err = send()
		case <-done:
			if send() == nil {
				_ = s.write([]byte("event: end\ndata:\n\n"))
			}
			return
		case <-ctx.Done():
			return
		}
	}
}

// openedLog is a log with what is needed to read it.
type openedLog struct {
	io.ReadCloser
	format loglines.Format
	source *source
	of     string            // the ID of the service; empty for the log of a task or a container
	tasks  map[string]string // names by ID
}

// openLog requests the log that a visit names. after is the time of the last line that the
// browser has, if it has any.
func (v *visit) openLog(ctx context.Context, after string) (*openedLog, error) {
	tail := "500"
	if n, err := strconv.Atoi(v.FormValue("tail")); err == nil && n > 0 {
		tail = strconv.Itoa(min(n, maxTail))
	}
	if v.FormValue("q") != "" || after != "" { // a search covers the whole log, and a reconnect all lines since after
		tail = "all"
	}
	log := &openedLog{source: v.source, tasks: map[string]string{}}
	var err error
	switch service, task, container := v.FormValue("service"), v.FormValue("task"), v.FormValue("container"); {
	case service != "":
		svc, errInspect := v.service(ctx, service)
		if errInspect != nil {
			return nil, errInspect
		}
		c := svc.Spec.TaskTemplate.ContainerSpec
		log.of, log.format = svc.ID, loglines.Format{Raw: c != nil && c.TTY, Details: c == nil || !c.TTY}
		log.ReadCloser, err = v.API.ServiceLogs(ctx, svc.ID, client.ServiceLogsOptions{
			ShowStdout: true, ShowStderr: true, Timestamps: true, Details: log.format.Details, Follow: true, Tail: tail, Since: after,
		})
	case task != "":
		t, errInspect := v.API.TaskInspect(ctx, task, client.TaskInspectOptions{})
		if errInspect != nil {
			return nil, errInspect
		}
		c := t.Task.Spec.ContainerSpec
		log.format.Raw = c != nil && c.TTY
		log.ReadCloser, err = v.API.TaskLogs(ctx, t.Task.ID, client.TaskLogsOptions{
			ShowStdout: true, ShowStderr: true, Timestamps: true, Follow: true, Tail: tail, Since: after,
		})
	case container != "":
		c, errInspect := v.API.ContainerInspect(ctx, container, client.ContainerInspectOptions{})
		if errInspect != nil {
			return nil, errInspect
		}
		log.format.Raw = c.Container.Config != nil && c.Container.Config.Tty
		log.ReadCloser, err = v.API.ContainerLogs(ctx, container, client.ContainerLogsOptions{
			ShowStdout: true, ShowStderr: true, Timestamps: true, Follow: true, Tail: tail, Since: after,
		})
	default:
		return nil, errs.Invalidf("the request names no service, task or container")
	}
	return log, err
}

// taskName returns the name of a task, without that of its service's stack.
func (l *openedLog) taskName(ctx context.Context, task string) string {
	if task == "" {
		return ""
	}
	if name, known := l.tasks[task]; known {
		return name
	}
	if len(l.tasks) > maxTail {
		clear(l.tasks)
	}
	l.tasks[task] = task[:min(len(task), 12)] // the short id, unless the list below has the task
	if rows, err := l.source.tasksOf(ctx, "service", l.of); err == nil {
		for _, t := range rows {
			l.tasks[t.ID] = t.Name[strings.LastIndexByte(t.Name, '_')+1:]
		}
	}
	return l.tasks[task]
}

// escapes are the sequences by which programs colour their output and move the cursor.
var escapes = regexp.MustCompile(`\x1b(\[[0-9;?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)|[@-Z\\^_])`)

// plain returns a line without what only a terminal understands.
func plain(text string) string {
	if strings.ContainsRune(text, 0x1b) {
		text = escapes.ReplaceAllString(text, "")
	}
	text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\t' {
			return -1
		}
		return r
	}, text)
	return sanitize.Shorten(text, maxText)
}
