package agent

import (
	"errors"
	"testing"
	"time"
)

// TestPullBackoffAfterFullDisk: the backoff grows to minutes, and a successful pull resets it.
func TestPullBackoffAfterFullDisk(t *testing.T) {
	var r pullBackoff
	now := time.Unix(1000, 0)
	full := errors.New("write /x: no space left on device")
	var tries []time.Duration
	for last := now; len(tries) < 8; now = now.Add(time.Second) {
		if r.check("big", now) != nil {
			continue
		}
		tries = append(tries, now.Sub(last))
		last = now
		r.record("big", full, now)
	}
	for i, want := range []time.Duration{0, 15 * time.Second, 30 * time.Second, time.Minute, 2 * time.Minute, 4 * time.Minute, 8 * time.Minute, 10 * time.Minute} {
		if tries[i] != want {
			t.Errorf("try %d came after %v, want %v", i, tries[i], want)
		}
	}
	if err := r.check("small", now); err != nil {
		t.Errorf("another image: %v", err)
	}
	if err := r.check("big", now); !errors.Is(err, full) {
		t.Errorf("check = %v, want the disk-full error", err)
	}
	r.record("big", nil, now)
	r.record("gone", errors.New("manifest unknown"), now)
	if r.check("big", now) != nil || r.check("gone", now) != nil {
		t.Error("backoff after a success, or after an error other than a full disk")
	}
}
