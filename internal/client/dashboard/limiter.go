package dashboard

import "sync"

// limiter limits how many streams are open. A user gets another only while having fewer than are free, so that
// one user cannot take all.
type limiter struct {
	mu     sync.Mutex
	free   int
	byUser map[string]int
}

func newLimiter(size int) *limiter { return &limiter{free: size, byUser: map[string]int{}} }

// enter reports whether a user may open one more stream, and counts it. The caller calls leave when the stream ends.
// An empty user is the only user, and may take all streams.
func (l *limiter) enter(user string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.free == 0 || user != "" && l.byUser[user] >= l.free {
		return false
	}
	l.free--
	l.byUser[user]++
	return true
}

func (l *limiter) leave(user string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free++
	if l.byUser[user]--; l.byUser[user] == 0 {
		delete(l.byUser, user)
	}
}
