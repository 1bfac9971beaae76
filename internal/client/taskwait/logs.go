package taskwait

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/sanitize"
)

const longLog = 10 // lines from which the quote of a log may be incomplete

// Indented returns the lines of a log as the end of an error.
func Indented(log string) string {
	var b strings.Builder
	for line := range strings.Lines(log) {
		fmt.Fprintf(&b, "\n  | %s", strings.TrimRight(line, "\r\n"))
	}
	return b.String()
}

// Output is Indented for the log of a task. If that may have been cut, it says how to get the rest.
func Output(log, task string) string {
	if log = strings.TrimSuffix(log, "\n"); task != "" && strings.Count(log, "\n")+1 >= longLog { // a stack trace may have pushed the cause out
		log += fmt.Sprintf("\n('skep service logs %.12s' shows all lines)", task)
	}
	return Indented(log)
}

// Tail returns the last lines of a task's log, or "" if it cannot be read.
func Tail(ctx context.Context, api client.APIClient, t swarm.Task) string {
	if t.Status.ContainerStatus == nil || t.Status.ContainerStatus.ContainerID == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	r, err := api.TaskLogs(ctx, t.ID, client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: fmt.Sprint(sanitize.CrashLines)})
	if err != nil {
		return ""
	}
	defer r.Close()
	var out bytes.Buffer
	limited := io.LimitReader(r, 1<<20)
	if t.Spec.ContainerSpec != nil && t.Spec.ContainerSpec.TTY {
		_, _ = io.Copy(&out, limited)
	} else {
		_, _ = stdcopy.StdCopy(&out, &out, limited)
	}
	if out.Len() == 0 {
		return ""
	}

	lines := strings.Split(strings.TrimSuffix(out.String(), "\n"), "\n")
	return strings.Join(sanitize.EndOfLog(lines), "\n") + "\n"
}
