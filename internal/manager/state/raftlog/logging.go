package raftlog

import (
	"context"
	"log/slog"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// hclogTo writes log lines of libraries to log. Their errors are warnings, since Raft retries, and all
// other lines are for debugging.
func hclogTo(log *slog.Logger) hclog.Logger {
	return hclog.New(&hclog.LoggerOptions{
		Level: hclog.Info, Output: lines{log}, DisableTime: true, JSONFormat: false,
	})
}

type lines struct{ log *slog.Logger }

func (l lines) Write(b []byte) (int, error) {
	for line := range strings.Lines(string(b)) {
		text, isError := strings.CutPrefix(strings.TrimSpace(line), "[ERROR]")
		text = strings.TrimSpace(strings.TrimPrefix(text, "[WARN]"))
		level := slog.LevelDebug
		if isError && !aboutLostPeer(text) {
			level = slog.LevelWarn
		}
		l.log.Log(context.Background(), level, "raft: "+text)
	}
	return len(b), nil
}

// peerErrors are the beginnings of the errors that Raft logs for each failed call or broken connection.
var peerErrors = []string{
	"failed to appendEntries to", "failed to heartbeat to", "failed to make requestVote RPC",
	"failed to start pipeline replication to", "failed to pipeline appendEntries",
	"failed to send snapshot to", "failed to install snapshot: peer=",
	"failed to decode incoming command", "failed to flush response",
}

// aboutLostPeer reports whether Raft repeats an error for as long as another manager is away. Log.Reaches reports
// that state instead.
func aboutLostPeer(text string) bool {
	if strings.HasPrefix(text, "failed to get log") { // a follower needs entries that are only in the snapshot
		return strings.Contains(text, raft.ErrLogNotFound.Error())
	}
	return slices.ContainsFunc(peerErrors, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
}
