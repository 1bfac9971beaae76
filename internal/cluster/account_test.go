package cluster

import (
	"strconv"
	"testing"
	"time"
)

func TestSessionsStayEndedWhenTheirListIsFull(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	session := func(i int) Session {
		return Session{ID: strconv.Itoa(i), Until: now.Add(time.Duration(i+1) * time.Second)}
	}

	var a Account
	for i := range 2 * maxSignedOut {
		a.End(session(i), now)
	}
	for i := range 2 * maxSignedOut {
		if !a.HasEnded(session(i)) {
			t.Fatalf("session %d is valid again", i)
		}
	}
	if len(a.SignedOut) > maxSignedOut || a.HasEnded(session(2*maxSignedOut)) {
		t.Errorf("%d sessions are stored, and all up to %v have ended", len(a.SignedOut), a.EndedUntil)
	}

	a.End(session(100_000), now.Add(24*time.Hour))
	if len(a.SignedOut) != 1 {
		t.Errorf("%d sessions are stored after all but one have expired", len(a.SignedOut))
	}
}
