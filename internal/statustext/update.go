package statustext

import (
	"strings"

	"github.com/skep-dev/skep/internal/sanitize"
)

// Parts of the messages that ReasonOfUpdate recognizes.
const (
	hookFailed   = " command has failed: "
	hookWaits    = "waiting for the "
	hookUnplaced = " command, which cannot start: "
)

// WaitsForSchedule is the message in the update status of a scheduled service whose spec has no run yet.
const WaitsForSchedule = "waits for its schedule"

// These begin the message of an update that waits for a move. DataCannotGo is followed by the reason.
const (
	WaitsForMove = "waiting for its data to move"
	DataCannotGo = "waiting for its data, which cannot move: "
)

// NotRolledBack adds to the message of a failed update why the previous spec cannot be restored. Lines of a log stay last.
func NotRolledBack(failure string, reason error) string {
	first, log, _ := strings.Cut(failure, "\n")
	text := sanitize.WithoutRPC(reason.Error())
	return strings.TrimSuffix(first+NoRollback+text+"\n"+log, "\n")
}

// NoRollback precedes the reason that NotRolledBack adds.
const NoRollback = "; it cannot be rolled back: "

// WaitsForAllocation begins the message of an update whose ports or addresses cannot be assigned. The reason follows.
const WaitsForAllocation = "waiting for its ports and addresses: "

// HookFailure returns the message of an update whose hook has failed. lines is the end of its log, and may be empty.
func HookFailure(hook, reason, lines string) string {
	return strings.TrimSuffix("the "+hook+hookFailed+reason+"\n"+lines, "\n")
}

// WaitsForHook returns the message of an update whose hook has not ended. noNode says why no node can run the hook, and
// may be empty.
func WaitsForHook(hook, noNode string) string {
	if noNode == "" {
		return hookWaits + hook + " command"
	}

	return hookWaits + hook + hookUnplaced + noNode
}
