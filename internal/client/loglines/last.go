package loglines

import (
	"bytes"
	"context"
	"io"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/display"
)

// Last returns the last line that a task wrote, or "" if it cannot be read.
func Last(ctx context.Context, api client.APIClient, task string) string {
	if task == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	logs, err := api.TaskLogs(ctx, task, client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: "1"})
	if err != nil {
		return ""
	}
	defer logs.Close()
	raw, err := io.ReadAll(io.LimitReader(logs, 64<<10))
	if err != nil {
		return ""
	}
	var text bytes.Buffer
	// The output of a task with a TTY has no frames, so its first byte is no stream type, and it is used as it is. Any
	// other error, such as an error frame, means that the log cannot be read.
	if _, err := stdcopy.StdCopy(&text, &text, bytes.NewReader(raw)); err != nil && raw[0] > byte(stdcopy.Systemerr) {
		text.Reset()
		text.Write(raw)
	}
	lines := strings.Split(strings.TrimRight(text.String(), "\r\n"), "\n")
	return display.Cell(lines[len(lines)-1])
}
