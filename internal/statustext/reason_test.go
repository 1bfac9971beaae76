package statustext

import (
	"errors"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
)

// The texts are literal, because they are those that released versions send and have stored.
func TestReasonsAreRecognizedInTheTextsOfReleases(t *testing.T) {
	for text, want := range map[string]Reason{
		"": ReasonOther,
		"no suitable node (insufficient resources on 1 node)": ReasonOther,
		"starting container failed: it waits for nothing":     ReasonOther,
		"waits for volume data, which is being moved":         TaskWaits,
		"has not passed its health check in its first 1m0s":   TaskStartsSlowly,
		"the host went down while the container was running":  TaskLostWithHost,
	} {
		if got := ReasonOfTask(text); got != want {
			t.Errorf("task %q: got %d, want %d", text, got, want)
		}
	}
	for text, want := range map[string]Reason{
		"update in progress":                                               ReasonOther,
		"waiting for the pre-update command":                               HookRuns,
		"waiting for the post-update command, which cannot start: no node": HookUnplaced,
		"the pre-update command has failed: exit 1\nlog":                   HookFailed,
		"rollback completed: the post-update command has failed: exit 1":   HookFailed,
		"waiting for its ports and addresses: in use":                      AwaitsAllocation,
		"waiting for its data to move":                                     AwaitsMove,
		"waiting for its data, which cannot move: no room":                 MoveFailed,
		"waits for its schedule":                                           AwaitsSchedule,
	} {
		if got := ReasonOfUpdate(&swarm.UpdateStatus{Message: text}); got != want {
			t.Errorf("update %q: got %d, want %d", text, got, want)
		}
	}
}

func TestAWaitIsRetriedAndKeepsItsReasonInAStatus(t *testing.T) {
	err := WaitsForf("volume %s", "data")
	if !IsWait(err) || !errdefs.IsUnavailable(err) || ReasonOfTask(err.Error()) != TaskWaits {
		t.Errorf("%v is no wait", err)
	}
	if IsWait(errors.New(err.Error())) || IsWait(nil) {
		t.Error("another error is a wait")
	}
}
