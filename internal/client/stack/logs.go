package stack

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/logmerge"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/loglines"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
)

func logsCommand(docker command.Cli) *cobra.Command {
	var o client.ServiceLogsOptions
	var search loglines.Searcher
	cmd := &cobra.Command{
		Use: "logs [OPTIONS] STACK [SERVICE...]", Short: "Fetch the logs of a stack's services", Args: dockercli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkName(args[0]); err != nil {
				return err
			}
			return showLogs(cmd.Context(), docker, args[0], args[1:], search, o)
		},
	}
	cmd.Flags().BoolVarP(&o.Follow, "follow", "f", false, "Follow log output")
	cmd.Flags().StringVar(&o.Since, "since", "", `Show logs since timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m" for 42 minutes)`)
	search.AddFlags(cmd)
	cmd.Flags().BoolVarP(&o.Timestamps, "timestamps", "t", false, "Show timestamps")
	cmd.Flags().StringVarP(&o.Tail, "tail", "n", "all", "Number of lines to show from the end of the logs")
	return cmd
}

// showLogs prints the logs of the services in chronological order. With --follow, it then prints new lines
// as they arrive.
func showLogs(ctx context.Context, docker command.Cli, stack string, only []string, search loglines.Searcher, o client.ServiceLogsOptions) error {
	api := search.Wrap(docker.Client())
	services, err := pick(ctx, api, stack, only)
	if err != nil {
		return err
	}
	tail, err := strconv.Atoi(o.Tail)
	if err != nil || tail < 0 {
		tail = -1 // all
	}
	width := 0
	for _, s := range services {
		width = max(width, len(s.Spec.Name)-len(stack)+1) // with a dot and the task's number
	}
	colours, paint := []string{"36", "33", "32", "35", "34"}, painter(docker.Out()) // ANSI cyan, yellow, green, magenta, blue
	logs := make([]*log, len(services))
	for i, s := range services {
		c := s.Spec.TaskTemplate.ContainerSpec
		logs[i] = &log{
			docker: docker, api: api, service: s, name: strings.TrimPrefix(s.Spec.Name, stack+"_"), raw: c != nil && c.TTY,
			slots: map[string]string{}, until: map[string]time.Time{},
			head: func(source string) string {
				return paint.in(colours[i%len(colours)], fmt.Sprintf("%-*s |", width, source)) + " "
			},
		}
	}
	historyOptions := o
	historyOptions.Follow = false
	readErr, err := history(ctx, logs, historyOptions, tail)
	if err != nil || !o.Follow || ctx.Err() != nil {
		return cmp.Or(err, readErr)
	}
	if readErr != nil { // for example, a node is down; follow the tasks on the others
		fmt.Fprintln(docker.Err(), sanitize.Text(readErr.Error()))
	}
	var printMu sync.Mutex
	all, ctx := errgroup.WithContext(ctx)
	for _, l := range logs {
		all.Go(func() error {
			o := o
			if !l.last.IsZero() {
				from := l.last.Add(-maxSkew)
				o.Since, o.Tail = fmt.Sprintf("%d.%09d", from.Unix(), from.Nanosecond()), "all"
			}
			return l.read(ctx, o, func(line logLine) error {
				if l.inHistory(line) {
					return nil
				}
				printMu.Lock()
				defer printMu.Unlock()
				return line.print(ctx, o.Timestamps)
			})
		})
	}
	return all.Wait()
}

// history prints the lines of all logs in chronological order, or only the last ones if tail is not
// negative. readErr says why some lines are missing.
func history(ctx context.Context, logs []*log, o client.ServiceLogsOptions, tail int) (readErr, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var all errgroup.Group // an error in one service's log does not cancel the others
	sources := make([]logmerge.Source[logLine], len(logs))
	for i, l := range logs {
		lines := make(chan logmerge.Line[logLine])
		sources[i] = logmerge.Source[logLine]{Key: l.service.Spec.Name, Lines: lines}
		all.Go(func() error {
			defer close(lines)
			return l.read(ctx, o, func(line logLine) error {
				l.note(line)
				select {
				case lines <- logmerge.Line[logLine]{Time: line.Time, More: line.More, Size: len(line.Text), Value: line}:
					return nil
				case <-ctx.Done():
					return context.Cause(ctx)
				}
			})
		})
	}
	truncated, err := logmerge.Merge(sources, tail, func(line logLine) error { return line.print(ctx, o.Timestamps) })
	if err != nil {
		cancel()
	}
	readErr = all.Wait()
	if readErr == nil && truncated {
		readErr = errs.Invalidf("the last %d lines have more than %d MiB: the first of them are missing", tail, logmerge.MaxTailBytes>>20)
	}
	return readErr, err
}

// log reads the log of one service and attributes each line to its task.
type log struct {
	docker  command.Cli
	api     client.APIClient
	service swarm.Service
	name    string
	head    func(source string) string
	raw     bool              // the service has a TTY, so its lines have no details, such as the task's id
	slots   map[string]string // by task id

	// The times of the first and the last line that history has read, and of each task's last line.
	first, last time.Time
	until       map[string]time.Time
}

// maxSkew is how far the clocks of nodes may be apart for a log to be followed without a gap.
const maxSkew = time.Minute

// note records that history has read a line.
func (l *log) note(line logLine) {
	if line.Stamp == "" {
		return
	}
	if l.first.IsZero() {
		l.first = line.Time
	}
	l.last, l.until[line.Task] = line.Time, line.Time
}

// inHistory reports whether history has read a line, or has skipped it because of --tail.
func (l *log) inHistory(line logLine) bool {
	return line.Stamp != "" && (line.Time.Before(l.first) || !line.Time.After(l.until[line.Task]))
}

// logLine is a line with the log that has it. Its Task is empty if the log is raw.
type logLine struct {
	*log
	loglines.Line
}

// read calls yield for each line of the service.
func (l *log) read(ctx context.Context, o client.ServiceLogsOptions, yield func(logLine) error) error {
	o.ShowStdout, o.ShowStderr, o.Details, o.Timestamps = true, true, !l.raw, true
	r, err := l.api.ServiceLogs(ctx, l.service.ID, o)
	if err != nil {
		return fmt.Errorf("service %s: %w", l.service.Spec.Name, err)
	}
	defer r.Close()
	return loglines.Format{Raw: l.raw, Details: !l.raw}.Read(r, func(line loglines.Line) error {
		return yield(logLine{l, line})
	})
}

// print writes a line, prefixed with the name of its service and the slot of its task.
func (l logLine) print(ctx context.Context, stamped bool) error {
	source, text := l.name, l.Text
	if l.Task != "" {
		source += l.slot(ctx, l.Task)
	}
	if stamped && l.Stamp != "" {
		text = l.Stamp + " " + text
	}
	to := l.docker.Out()
	if l.Errors {
		to = l.docker.Err()
	}
	_, err := fmt.Fprintln(to, l.head(source)+text)
	return err
}

// slot returns the number of a task, with a dot, or "".
func (l *log) slot(ctx context.Context, task string) string {
	slot, known := l.slots[task]
	if !known {
		if r, err := l.api.TaskInspect(ctx, task, client.TaskInspectOptions{}); err == nil && r.Task.Slot != 0 {
			slot = "." + strconv.Itoa(r.Task.Slot)
		}
		l.slots[task] = slot
	}
	return slot
}

// pick returns the stack's services, or those of them that are named.
func pick(ctx context.Context, api client.APIClient, stack string, only []string) ([]swarm.Service, error) {
	all, err := api.ServiceList(ctx, client.ServiceListOptions{Filters: revision.OfStack(stack)})
	if err != nil {
		return nil, err
	}
	if len(all.Items) == 0 {
		return nil, errs.NotFoundf("nothing found in stack: %s", stack)
	}
	if len(only) == 0 {
		return all.Items, nil
	}
	byName := map[string]swarm.Service{}
	for _, s := range all.Items {
		byName[s.Spec.Name] = s
	}
	var out []swarm.Service
	for _, name := range only {
		s, ok := byName[compose.ServiceName(stack, name)]
		if !ok {
			if s, ok = byName[name]; !ok {
				return nil, errs.NotFoundf("no such service in stack %s: %s", stack, name)
			}
		}
		out = append(out, s)
	}
	return out, nil
}
