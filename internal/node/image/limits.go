package image

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

// limits implements the rate limits of registries: after the status 429, no requests are sent until
// the time in the response. containerd would retry at once, five times.
type limits struct {
	mu  sync.Mutex
	all map[string]limit // by host and user
}

// limit is a rate limit that a registry has reported.
type limit struct {
	until   time.Time
	message string
}

const (
	defaultPause = time.Second    // if the registry does not say how long to wait
	longestWait  = time.Minute    // requests that would wait longer fail at once
	maxPause     = 24 * time.Hour // longer waits are shortened to this
	maxLimits    = 1000           // number of stored limits
	maxErrorBody = 64 << 10       // bytes of an error message that are read
)

// wait waits until a request may be sent, and then returns nil, nil. If that would take more than longestWait, it
// returns at once with a response that has the registry's error.
func (l *limits) wait(req *http.Request, caller string) (*http.Response, error) {
	l.mu.Lock()
	lim := l.all[caller]
	l.mu.Unlock()
	left := time.Until(lim.until)
	if left <= 0 {
		return nil, nil
	}
	if left > longestWait {
		if req.Body != nil {
			req.Body.Close()
		}
		return lim.response(req), nil
	}
	select {
	case <-time.After(left):
		return nil, nil
	case <-req.Context().Done():
		return nil, context.Cause(req.Context())
	}
}

// add records the rate limit that a 429 response reports. It reads the body, and replaces it with a copy.
func (l *limits) add(resp *http.Response, caller string) {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
	resp.Body.Close()
	resp.Body = io.NopCloser(bytes.NewReader(body))
	now := time.Now()
	lim := limit{until: now.Add(parseRetryAfter(resp.Header.Get("Retry-After"), now)), message: errorMessage(body, "too many requests")}
	l.mu.Lock()
	defer l.mu.Unlock()
	for k, old := range l.all {
		if !now.Before(old.until) {
			delete(l.all, k)
		}
	}
	if l.all == nil || len(l.all) >= maxLimits {
		l.all = map[string]limit{}
	}
	l.all[caller] = lim
}

// parseRetryAfter parses the header Retry-After, which has seconds or a time.
func parseRetryAfter(header string, now time.Time) time.Duration {
	wait := defaultPause
	if n, err := strconv.Atoi(strings.TrimSpace(header)); err == nil {
		wait = time.Duration(min(int64(n), int64(maxPause/time.Second))) * time.Second
	} else if t, err := http.ParseTime(header); err == nil {
		wait = t.Sub(now)
	}
	return min(max(wait, defaultPause), maxPause)
}

// response returns a response like the registry's, with the time at which requests are allowed
// again.
func (lim limit) response(req *http.Request) *http.Response {
	type registryError struct {
		Code    string `json:"code"`
		Message string `json:"message"`
	}
	message := lim.message + " (the registry is not asked before " + lim.until.UTC().Format(time.DateTime) + " UTC)"
	body, _ := json.Marshal(map[string][]registryError{"errors": {{"TOOMANYREQUESTS", message}}}) // strings are always JSON
	return &http.Response{
		Status: "429 Too Many Requests", StatusCode: http.StatusTooManyRequests, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)), Request: req,
	}
}

// addErrorBody repeats a failed HEAD request as GET, because responses to HEAD have no error
// message. It skips status codes that containerd handles itself.
func addErrorBody(t http.RoundTripper, resp *http.Response) {
	req := resp.Request
	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusTooManyRequests:
		return
	}
	if req == nil || req.Method != http.MethodHead || resp.StatusCode < http.StatusBadRequest || resp.StatusCode >= http.StatusInternalServerError {
		return
	}
	get := req.Clone(req.Context())
	get.Method = http.MethodGet
	full, err := t.RoundTrip(get)
	if err != nil {
		return // the status is all that is known
	}
	defer full.Body.Close()
	if full.StatusCode == resp.StatusCode {
		body, _ := io.ReadAll(io.LimitReader(full.Body, maxErrorBody))
		resp.Body = io.NopCloser(bytes.NewReader(body))
	}
}

// caller returns the key under which a registry counts requests.
func caller(host, user string) string { return host + " " + cmp.Or(user, "anonymous") }

// callerOf returns the key for a request whose user is not known. It has a hash of the credentials
// instead.
func callerOf(req *http.Request) string {
	sum := sha256.Sum256([]byte(req.Header.Get("Authorization")))
	return caller(req.URL.Host, "sha256:"+hex.EncodeToString(sum[:]))
}
