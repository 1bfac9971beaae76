package certs

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
)

const (
	parallelReads = 8
	// maxRechecks is the number of statuses above which one listing replaces reading each.
	maxRechecks = 4
)

// mirror is the copy of the storage in memory. After a write it lists and reads only the files that are newer
// than its cursor. Such a listing shows no deletions, so it lists all files once an hour.
type mirror struct {
	storage *storage
	log     *slog.Logger
	changed *signal
	wake    chan struct{}

	mu         sync.RWMutex
	cursor     uint64        // all files up to this version have been read
	waiting    chan struct{} // closed after the next update that begins; nil if no caller of refresh waits
	versions   map[string]uint64
	certs      map[string][]*certificate // by host name, one for each authority
	statuses   map[string]storedStatus
	challenges map[string]challenge
	renewals   map[string]renewal
}

type storedStatus struct {
	certstatus.Status
	modified time.Time
}

func newMirror(s *storage, log *slog.Logger, changed *signal) *mirror {
	return &mirror{
		storage: s, log: log, changed: changed, wake: make(chan struct{}, 1),
		versions:   map[string]uint64{},
		certs:      map[string][]*certificate{},
		statuses:   map[string]storedStatus{},
		challenges: map[string]challenge{},
		renewals:   map[string]renewal{},
	}
}

// announce starts an update of the mirror unless it has read all files up to version.
func (m *mirror) announce(version uint64) {
	m.mu.RLock()
	known := version <= m.cursor
	m.mu.RUnlock()
	if !known {
		m.trigger()
	}
}

func (m *mirror) trigger() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// refresh waits until the mirror has all writes that returned before the call. Concurrent calls share one
// listing, and listings are spaced, so the number of calls does not affect the load on the leader.
func (m *mirror) refresh(ctx context.Context) error {
	m.mu.Lock()
	if m.waiting == nil {
		m.waiting = make(chan struct{})
	}
	done := m.waiting
	m.mu.Unlock()
	m.trigger()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *mirror) run(ctx context.Context) {
	hourly, recheck := time.NewTicker(time.Hour), time.NewTicker(m.storage.timing.recheck)
	defer hourly.Stop()
	defer recheck.Stop()
	for poll.Sleep(ctx, m.storage.timing.list) == nil {
		select {
		case <-ctx.Done():
		case <-m.wake:
			m.update(ctx, false)
		case <-hourly.C:
			m.update(ctx, true)
		case <-recheck.C:
			m.recheck(ctx)
		}
	}
}

// update repeats read until it succeeds, and then wakes the callers of refresh. all is passed to read.
func (m *mirror) update(ctx context.Context, all bool) {
	m.mu.Lock()
	done := m.waiting
	m.waiting = nil
	m.mu.Unlock()
	for failed := false; ; failed = true {
		err := m.read(ctx, "", all)
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			if failed {
				m.log.Info("certificate storage is available again")
			}
			break
		}
		if !failed {
			m.log.Warn("certificate storage is unavailable; the loaded certificates are still served", "err", err)
		}
		_ = poll.Sleep(ctx, m.storage.timing.retry/4)
	}
	if done != nil {
		close(done)
	}
}

// read loads the files below prefix that have changed. With all, it also drops those that were deleted.
func (m *mirror) read(ctx context.Context, prefix string, all bool) error {
	after := m.cursor // only this goroutine writes it
	if all {
		after = 0
	}
	files, err := m.storage.list(ctx, prefix, after)
	if err != nil {
		return err
	}
	if all {
		m.dropMissing(prefix, files)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelReads)
	for _, f := range files {
		after = max(after, f.Version)
		m.mu.RLock()
		known := m.versions[f.Key] == f.Version
		m.mu.RUnlock()
		if !known && mirrored(f.Key) && ctx.Err() == nil {
			group.Go(func() error { return m.load(ctx, f.Key) })
		}
	}
	cancelled := ctx.Err()
	if err := group.Wait(); err != nil {
		return err
	}
	// The cursor covers the whole storage, so it advances only if no file was skipped and the listing had no prefix.
	if cancelled == nil && prefix == "" {
		m.mu.Lock()
		m.cursor = after
		m.mu.Unlock()
	}
	return cancelled
}

func mirrored(key string) bool {
	folder, _ := splitKey(key)
	return slices.Contains([]string{certstatus.CertificatePrefix, certstatus.Prefix, challengePrefix, renewalPrefix}, folder)
}

// splitKey splits a key after its first slash.
func splitKey(key string) (folder, rest string) {
	i := strings.IndexByte(key, '/') + 1
	return key[:i], key[i:]
}

// recheck drops the statuses of failed orders that were deleted, which ends their back-off. Errors are left to
// the next call.
func (m *mirror) recheck(ctx context.Context) {
	var failed []string
	m.mu.RLock()
	for name, s := range m.statuses {
		if s.Failures > 0 {
			failed = append(failed, name)
		}
	}
	m.mu.RUnlock()
	if len(failed) > maxRechecks {
		_ = m.read(ctx, certstatus.Prefix, true)
		return
	}
	for _, name := range failed {
		_ = m.load(ctx, certstatus.Key(name))
	}
}

// load reads a file. One that cannot be parsed counts as missing, so it is written again.
func (m *mirror) load(ctx context.Context, key string) error {
	file, err := m.storage.get(ctx, key)
	if errdefs.IsNotFound(err) {
		m.drop(key, 0)
		return nil
	}
	if err != nil {
		return err
	}
	if err := m.apply(key, file); err != nil {
		m.log.Warn("file in the certificate storage is invalid and ignored", "key", key, "err", err)
		m.drop(key, file.Version)
	}
	return nil
}

func (m *mirror) apply(key string, file feed.File) (err error) {
	var set func()
	switch folder, name := splitKey(key); folder {
	case certstatus.CertificatePrefix:
		authority, name, _ := strings.Cut(name, "/")
		var c *certificate
		c, err = parseCertificateFile(authority, file.Data)
		set = func() { m.certs[name] = append(withoutAuthority(m.certs[name], authority), c) }
	case certstatus.Prefix:
		var s certstatus.Status
		s, err = certstatus.Parse(file.Data)
		set = func() { m.statuses[name] = storedStatus{s, file.Modified} }
	case challengePrefix:
		c := challenge{seen: time.Now()}
		err = json.Unmarshal(file.Data, &c)
		set = func() { m.challenges[name] = c }
	default: // renewalPrefix
		var r renewal
		err = json.Unmarshal(file.Data, &r)
		set = func() { m.renewals[name] = r }
	}
	if err != nil {
		return err
	}
	m.mu.Lock()
	known := m.versions[key] == file.Version
	if !known {
		m.versions[key] = file.Version
		set()
	}
	m.mu.Unlock()
	if !known {
		m.changed.notify()
	}
	return nil
}

// drop removes the content of a file. If version is not zero, that version is not read again.
func (m *mirror) drop(key string, version uint64) {
	defer m.changed.notify()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.versions[key] = version; version == 0 {
		delete(m.versions, key)
	}
	switch folder, name := splitKey(key); folder {
	case certstatus.CertificatePrefix:
		authority, name, _ := strings.Cut(name, "/")
		if m.certs[name] = withoutAuthority(m.certs[name], authority); len(m.certs[name]) == 0 {
			delete(m.certs, name)
		}
	case certstatus.Prefix:
		delete(m.statuses, name)
	case challengePrefix:
		delete(m.challenges, name)
	case renewalPrefix:
		delete(m.renewals, name)
	}
}

func (m *mirror) dropMissing(prefix string, files []feed.File) {
	listed := make(map[string]bool, len(files))
	for _, f := range files {
		listed[f.Key] = true
	}
	var missing []string
	m.mu.RLock()
	for key := range m.versions {
		if strings.HasPrefix(key, prefix) && !listed[key] {
			missing = append(missing, key)
		}
	}
	m.mu.RUnlock()
	for _, key := range missing {
		m.drop(key, 0)
	}
}

func withoutAuthority(certs []*certificate, authority string) []*certificate {
	return slices.DeleteFunc(certs, func(c *certificate) bool { return c.authority == authority })
}

// add makes a certificate available on this node before it is stored.
func (m *mirror) add(name string, c *certificate) {
	m.mu.Lock()
	m.certs[name] = append(withoutAuthority(m.certs[name], c.authority), c)
	m.mu.Unlock()
	m.changed.notify()
}

// stored returns the certificates of a name and those of the wildcard that covers it, from all authorities.
func (m *mirror) stored(name string) (exact, wildcards []*certificate) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return slices.Clone(m.certs[name]), slices.Clone(m.certs[wildcardOf(name)])
}

// fill sets the fields of h that come from the storage, given its name and authority.
func (m *mirror) fill(h *host) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	s := m.statuses[h.name]
	h.status, h.statusModified = s.Status, s.modified
	for _, c := range m.certs[h.name] {
		if c.authority != h.authority {
			continue
		}
		h.cert, h.renewAt = c, c.renewAt
		if r, ok := m.renewals[h.name]; ok && r.Serial == c.Leaf.SerialNumber.String() {
			h.renewAt = r.At
		}
	}
}

// keyAuthorization returns the response to a challenge, or "" if the challenge is unknown.
func (m *mirror) keyAuthorization(name, token string) string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if c := m.challenges[name]; c.Token == token {
		return c.KeyAuthorization
	}
	return ""
}

// challengeTime returns when this node learned of the last challenge for a name, or zero.
func (m *mirror) challengeTime(name string) time.Time {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.challenges[name].seen
}
