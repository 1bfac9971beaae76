package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/logmerge"
	"github.com/skep-dev/skep/internal/client/loglines"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	maxBatch  = 500                    // lines that are sent at once
	batchTime = 100 * time.Millisecond // after which fewer are sent
	maxTail   = 5000                   // lines that a browser shows
	maxText   = 10_000                 // characters of a line

	maxStackLogs = 50 // services whose logs are shown together
)

// logLine is a line as the page gets it.
type logLine struct {
	At     string `json:"at,omitempty"`
	Who    string `json:"who,omitempty"`
	Errors bool   `json:"err,omitempty"`
	Text   string `json:"text"`
}

// logs streams the log of a stack, a service, a task or a container. With q it has only the lines that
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
	logs, err := openLogs(ctx, v, last, v.FormValue("until") == "")
	if err != nil {
		_ = s.write(failEvent(message(err)))
		return
	}
	lines, done := make(chan logmerge.Line[logLine]), make(chan error, 1)
	var readers errgroup.Group
	for _, log := range logs {
		readers.Go(func() error { return log.read(ctx, lines) })
	}
	go func() { done <- readers.Wait() }()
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
			if at := l.Value.At; at != "" && at <= r.Header.Get("Last-Event-ID") {
				continue
			}
			last, out = max(last, l.Value.At), append(out, l.Value)
			if len(out) >= maxBatch {
				err = send()
			}
		case <-tick.C:
			err = send()
		case errRead := <-done:
			event := []byte("event: end\ndata:\n\n")
			if errRead != nil {
				event = failEvent("The log is incomplete: " + message(errRead))
			}
			if send() == nil {
				_ = s.write(event)
			}
			return
		case <-ctx.Done():
			return
		}
	}
}

// failEvent returns the event that ends a stream with an error.
func failEvent(text string) []byte {
	return fmt.Appendf(nil, "event: fail\ndata: %s\n\n", strings.Join(strings.Fields(text), " "))
}

// downloadLogs sends all lines that logs selects as a file.
func (h *Handler) downloadLogs(w http.ResponseWriter, r *http.Request, v *visit) {
	if !h.streams.enter(v.User) {
		http.Error(w, "too many pages are open", http.StatusServiceUnavailable)
		return
	}
	defer h.streams.leave(v.User)
	logs, err := openLogs(r.Context(), v, "", false)
	if err != nil {
		h.fail(w, v, err)
		return
	}
	var readers errgroup.Group
	var sources []logmerge.Source[logLine]
	for _, log := range logs {
		lines := make(chan logmerge.Line[logLine])
		sources = append(sources, logmerge.Source[logLine]{Key: log.name, Lines: lines})
		readers.Go(func() error {
			defer close(lines)
			return log.read(r.Context(), lines)
		})
	}
	s := newStream(w)
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Content-Disposition", `attachment; filename="log.txt"`)
	if _, err := logmerge.Merge(sources, -1, func(l logLine) error {
		return s.write(fmt.Appendln(nil, strings.TrimSpace(l.At+" "+l.Who), l.Text))
	}); err != nil {
		return // the browser has gone
	}
	if err := readers.Wait(); err != nil {
		_ = s.write(fmt.Appendln(nil, "The log is incomplete:", message(err)))
	}
}

// openedLog is a log with what is needed to read it.
type openedLog struct {
	io.ReadCloser
	format loglines.Format
	source *source
	of     string            // the ID of the service; empty for the log of a task or a container
	tasks  map[string]string // names by ID
	name   string            // of the service, without that of its stack
	query  string            // in lower case; lines without it are skipped
	until  time.Time         // later lines are skipped, unless it is zero
}

// openLogs requests the log that a visit names, or those of all services of its stack. They are closed when ctx ends.
// after is the time of the last line that the browser has, if it has any.
func openLogs(ctx context.Context, v *visit, after string, follow bool) (logs []*openedLog, err error) {
	var until time.Time
	if text := v.FormValue("until"); text != "" && until.UnmarshalText([]byte(text)) != nil {
		return nil, errs.Invalidf("invalid time %q", text)
	}
	services := []swarm.Service{{ID: v.FormValue("service")}}
	if name := v.FormValue("stack"); name != "" {
		_, all, err := v.stacks(ctx)
		if services = all[name]; err != nil {
			return nil, err
		} else if len(services) > maxStackLogs {
			return nil, errs.Invalidf("the stack has more than %d services: open the log of one", maxStackLogs)
		}
	}
	for _, s := range services {
		log, errOpen := openLog(ctx, v, s.ID, cmp.Or(after, v.FormValue("since")), follow)
		if errOpen != nil && len(services) == 1 {
			return nil, errOpen
		} else if errOpen != nil { // the other services are still shown
			note := strings.NewReader("The log of " + s.Spec.Name + " is missing: " + message(errOpen))
			log = &openedLog{ReadCloser: io.NopCloser(note), format: loglines.Format{Raw: true}}
		}
		context.AfterFunc(ctx, func() { log.Close() })
		log.until, logs = until, append(logs, log)
	}
	return logs, nil
}

// openLog requests the log of a service or, if that is empty, of the task or container that a visit names.
func openLog(ctx context.Context, v *visit, service, after string, follow bool) (*openedLog, error) {
	tail := "500"
	if n, err := strconv.Atoi(v.FormValue("tail")); err == nil && n > 0 {
		tail = strconv.Itoa(min(n, maxTail))
	}
	if v.FormValue("q") != "" || after != "" || !follow { // a search covers the whole log, and a reconnect all lines since after
		tail = "all"
	}
	log := &openedLog{source: v.source, tasks: map[string]string{}, query: strings.ToLower(v.FormValue("q"))}
	var err error
	switch task, container := v.FormValue("task"), v.FormValue("container"); {
	case service != "":
		svc, errInspect := v.service(ctx, service)
		if errInspect != nil {
			return nil, errInspect
		}
		c := svc.Spec.TaskTemplate.ContainerSpec
		log.name = strings.TrimPrefix(svc.Spec.Name, svc.Spec.Labels[compose.LabelStack]+"_")
		log.of, log.format = svc.ID, loglines.Format{Raw: c != nil && c.TTY, Details: c == nil || !c.TTY}
		// With the end of the period, the daemon can say whether a node is missing in it.
		api := loglines.Searcher{Until: v.FormValue("until")}.Wrap(v.API)
		log.ReadCloser, err = api.ServiceLogs(ctx, svc.ID, client.ServiceLogsOptions{
			ShowStdout: true, ShowStderr: true, Timestamps: true, Details: log.format.Details, Follow: follow, Tail: tail, Since: after,
		})
	case task != "":
		t, errInspect := v.API.TaskInspect(ctx, task, client.TaskInspectOptions{})
		if errInspect != nil {
			return nil, errInspect
		}
		c := t.Task.Spec.ContainerSpec
		log.format.Raw = c != nil && c.TTY
		log.ReadCloser, err = v.API.TaskLogs(ctx, t.Task.ID, client.TaskLogsOptions{
			ShowStdout: true, ShowStderr: true, Timestamps: true, Follow: follow, Tail: tail, Since: after,
		})
	case container != "":
		c, errInspect := v.API.ContainerInspect(ctx, container, client.ContainerInspectOptions{})
		if errInspect != nil {
			return nil, errInspect
		}
		log.format.Raw = c.Container.Config != nil && c.Container.Config.Tty
		log.ReadCloser, err = v.API.ContainerLogs(ctx, container, client.ContainerLogsOptions{
			ShowStdout: true, ShowStderr: true, Timestamps: true, Follow: follow, Tail: tail, Since: after,
		})
	default:
		return nil, errs.Invalidf("the request names no service, task or container")
	}
	return log, err
}

// read sends the lines that the visit has asked for.
func (l *openedLog) read(ctx context.Context, to chan<- logmerge.Line[logLine]) error {
	return l.format.Read(l, func(line loglines.Line) error {
		shown := logLine{At: line.Stamp, Who: l.taskName(ctx, line.Task), Errors: line.Errors, Text: plain(line.Text)}
		if !strings.Contains(strings.ToLower(shown.Text), l.query) || !l.until.IsZero() && line.Time.After(l.until) {
			return nil
		}
		select {
		case to <- logmerge.Line[logLine]{Time: line.Time, Value: shown}:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

// taskName returns the name of a task, without that of its service's stack.
func (l *openedLog) taskName(ctx context.Context, task string) string {
	if task == "" {
		return l.name
	}
	if name, known := l.tasks[task]; known {
		return name
	}
	if len(l.tasks) > maxTail {
		clear(l.tasks)
	}
	l.tasks[task] = l.name // unless its slot is found below
	if _, slot, ok := skepapi.ParseFormerTaskRef(task); ok && slot > 0 {
		l.tasks[task] += "." + strconv.Itoa(slot)
	}
	if rows, err := l.source.tasksOf(ctx, "service", l.of); err == nil {
		for _, t := range rows {
			l.tasks[t.ID] = l.name + t.Name[strings.IndexByte(t.Name+".", '.'):]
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
