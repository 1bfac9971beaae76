package follow

import (
	"cmp"
	"strings"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

// maxErr limits the text of a registry's error, in characters.
const maxErr = 400

// withFailures returns a copy of a service with the current failures of its registry and of its last update, or nil if
// it has them already. They are stored in the service so that every manager can show them.
func withFailures(v store.View, s *cluster.Service, ref string, a answer) *cluster.Service {
	c := *s
	if a.digest != "" {
		c.FollowErr = ""
	} else if text := ref + ": " + a.err; a.err != "" && withoutDigits(text) != withoutDigits(s.FollowErr) {
		c.FollowErr = text
	}
	if s.Followed != nil && s.Followed.Used {
		f := *s.Followed
		switch {
		case current(s) == f.Digest && !paused(s):
			f.Failure = ""
		case f.Failure == "":
			if reason := updateFailure(v, s); reason != "" {
				f.Failure = ref + "@" + f.Digest + " has failed: " + reason
			}
		}
		if f.Failure != s.Followed.Failure {
			c.Followed = &f
		}
	}
	if c.FollowErr == s.FollowErr && c.Followed == s.Followed {
		return nil
	}
	return &c
}

// withoutDigits removes what differs between errors with one cause, such as ports and times.
func withoutDigits(text string) string {
	return strings.Join(strings.FieldsFunc(text, unicode.IsDigit), "")
}

// paused reports whether the update of a service was stopped by a failure, and not rolled back.
func paused(s *cluster.Service) bool {
	return s.Update != nil && s.Update.State == swarm.UpdateStatePaused || s.Hook != nil && s.Hook.Failure != ""
}

// updateFailure returns why the update to the followed image was paused or rolled back. It returns "" if that did not
// happen, or if a user rolled back an image that worked.
func updateFailure(v store.View, s *cluster.Service) string {
	digest := s.Followed.Digest
	switch hasDigest := current(s) == digest; {
	case hasDigest && !s.Hook.Before() && (s.Previous == nil || slot.DigestOf(s.Previous) == digest):
		return "" // the update has changed something else
	case hasDigest && s.Hook != nil && s.Hook.Failure != "":
		return firstLine(s.Hook.Failure)
	case s.Update == nil || s.Update.State == swarm.UpdateStateUpdating || s.Update.State == swarm.UpdateStateCompleted:
		return ""
	case statustext.ReasonOfUpdate(s.Update) == statustext.HookFailed:
		return firstLine(s.Update.Message)
	}
	reason := ""
	for _, t := range v.TasksOf(s.ID) {
		if taskSpec := v.SpecOf(s.ID, t.SpecVersion); taskSpec == nil || slot.DigestOf(taskSpec.Spec) != digest {
			continue
		}
		if t = t.Seen(); t.EndedByItself() {
			return cmp.Or(t.Status.Err, "its program exits")
		}
		if paused(s) || s.Previous == nil { // a rollback by a user keeps the previous spec
			reason = cmp.Or(t.Status.Err, reason, "its tasks did not serve in time")
		}
	}
	return reason
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}
