package proxy

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/inbound"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Times of sessions. An open request ends within recheckTime + watchInterval + callTimeout after its user has lost
// access.
const (
	recheckTime   = 30 * time.Second // after which the leader is asked again
	watchInterval = 10 * time.Second // between the checks of an open request
	graceTime     = time.Hour        // for which a session works while no leader answers
)

// Limits on what clients can make the gateway remember and ask.
const (
	maxSessions    = 5000
	maxLeaderCalls = 16 // at a time
	callsPerSecond = 10 // of one client, about sessions that are not known
	callBurst      = 200
)

var errTooManyCalls = errors.New("too many attempts")

// sessions has the leader's answers about the sessions of browsers. The zero value is ready to use.
type sessions struct {
	mu      sync.Mutex
	known   map[sessionKey]*session
	clients map[netip.Addr]*rate.Limiter
	calls   chan struct{} // a semaphore
}

// sessionKey identifies a cached answer. It includes the login middleware, so that no answer outlasts a change of the
// label skep.http.login.
type sessionKey struct {
	login *route.Login
	route.SessionCheck
}

// session is the last answer for a key. sessions.mu guards its fields.
type session struct {
	answer   route.LoginAnswer
	answered time.Time     // zero until the leader has answered
	next     time.Time     // when to ask again
	asking   chan struct{} // closed at the end of the call; nil while there is none
}

// usable reports whether there is an answer that is younger than graceTime and, if it names a user, whose session has
// not ended.
func (s *session) usable(now time.Time) bool {
	age := now.Sub(s.answered)
	return !s.answered.IsZero() && age < graceTime && (s.answer.User.ID == "" || age < s.answer.Remaining)
}

// check returns the leader's answer about a session. Requests with the same session share one call.
func (s *sessions) check(leader feed.Leader, key sessionKey, client netip.Addr) (route.LoginAnswer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.known[key]
	if e == nil {
		if !s.allow(client) {
			return route.LoginAnswer{}, errTooManyCalls
		}
		e = s.add(key)
	}
	if asking := e.asking; asking != nil {
		s.mu.Unlock()
		<-asking
		s.mu.Lock()
	} else if !time.Now().Before(e.next) {
		s.refresh(leader, key, e)
	}
	if !e.usable(time.Now()) {
		return route.LoginAnswer{}, errNoLeader
	}
	return e.answer, nil
}

var errNoLeader = errors.New("the managers of the swarm do not answer")

// refresh asks the leader. The caller holds the lock, which is released during the call.
func (s *sessions) refresh(leader feed.Leader, key sessionKey, e *session) {
	e.asking = make(chan struct{})
	s.mu.Unlock()
	began := time.Now()
	answer, err := s.call(leader, route.CallCheckSession, key.SessionCheck)
	s.mu.Lock()
	close(e.asking)
	e.asking, e.next = nil, began.Add(recheckTime)
	switch {
	case err == nil && answer.User.ID != "":
		e.answer, e.answered, e.next = answer, began, began.Add(min(recheckTime, answer.Remaining))
	case err == nil && answer.Problem == "": // the browser must sign in
		e.answer, e.answered = answer, began
	case err == nil: // ask again soon: an admin may be solving answer.Problem
		e.answer, e.answered, e.next = answer, began, began.Add(time.Second)
	case !e.usable(time.Now()): // the call has failed, and there is no earlier answer to go on with
		e.next = time.Now().Add(time.Second)
	}
}

// redeem exchanges a code for a session.
func (s *sessions) redeem(leader feed.Leader, code route.CodeRedemption, client netip.Addr) (route.LoginAnswer, error) {
	s.mu.Lock()
	allowed := s.allow(client)
	s.mu.Unlock()
	if !allowed {
		return route.LoginAnswer{}, errTooManyCalls
	}
	return s.call(leader, route.CallRedeemCode, code)
}

// end signs a session out. This gateway refuses it at once, and the others when they next ask the leader.
func (s *sessions) end(leader feed.Leader, signed string, client netip.Addr) error {
	s.mu.Lock()
	allowed := s.allow(client)
	s.mu.Unlock()
	if !allowed {
		return errTooManyCalls
	}

	_, err := s.call(leader, route.CallEndSession, route.SessionEnd{Session: signed})

	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.known, func(key sessionKey, _ *session) bool { return key.Session == signed })

	return err
}

// call runs a call on the leader. allow must have been called before, because it creates the semaphore.
func (s *sessions) call(leader feed.Leader, name string, request any) (answer route.LoginAnswer, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	select {
	case s.calls <- struct{}{}:
		defer func() { <-s.calls }()
	case <-ctx.Done():
		return answer, errNoLeader
	}
	if leader.Call(ctx, name, request, &answer) != nil {
		return route.LoginAnswer{}, errNoLeader
	}
	return answer, nil
}

// allow takes a token from the client's rate limiter, and reports whether the client may cause another call. Its first
// call also initializes s. The caller holds the lock.
func (s *sessions) allow(client netip.Addr) bool {
	if s.calls == nil {
		s.calls, s.known = make(chan struct{}, maxLeaderCalls), map[sessionKey]*session{}
	}
	client = inbound.Host(client) // the addresses of an IPv6 /64 count as one client
	if s.clients[client] == nil {
		if s.clients == nil || len(s.clients) == maxSessions {
			s.clients = map[netip.Addr]*rate.Limiter{}
		}
		s.clients[client] = rate.NewLimiter(callsPerSecond, callBurst)
	}
	return s.clients[client].Allow()
}

// add adds a session. If there are too many, it first drops those without a user, so that forged cookies displace no
// user. The caller holds the lock.
func (s *sessions) add(key sessionKey) *session {
	if len(s.known) >= maxSessions {
		now := time.Now()
		maps.DeleteFunc(s.known, func(_ sessionKey, e *session) bool { return e.answer.User.ID == "" || !e.usable(now) })
		// If that was not enough, drop arbitrary ones down to 90%.
		maps.DeleteFunc(s.known, func(sessionKey, *session) bool { return len(s.known) > maxSessions*9/10 })
	}
	key.Host, key.Session = strings.Clone(key.Host), strings.Clone(key.Session) // substrings would keep whole headers alive
	e := &session{}
	s.known[key] = e
	return e
}
