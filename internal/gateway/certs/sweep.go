package certs

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// keepUnused is the age below which no status or challenge is deleted. No order takes that long.
const keepUnused = time.Hour

// renewal is an earlier time of renewal that the authority has requested, as it does before a revocation. It has
// its own file, so that writing it cannot overwrite a certificate that was just renewed.
type renewal struct {
	Serial string
	At     time.Time
}

// runSweeps sweeps whenever no node has done so for timing.sweep. By default it checks that every ten minutes.
func (m *Manager) runSweeps(ctx context.Context) {
	for poll.Sleep(ctx, m.timing.sweep/36) == nil {
		if err := m.sweepIfDue(ctx); err != nil && ctx.Err() == nil && !errdefs.IsConflict(err) {
			m.log.Debug("sweep of the certificate storage is postponed", "err", err)
		}
	}
}

func (m *Manager) sweepIfDue(ctx context.Context) error {
	m.mu.RLock()
	names := m.names
	m.mu.RUnlock()
	if names == nil { // before the first call of Manage, the files of all names would look unused
		return nil
	}
	last, err := m.storage.get(ctx, sweptKey)
	// Before the first sweep the file is not found, and the zero Modified makes the sweep due.
	if isOutage(err) || time.Since(last.Modified) < m.timing.sweep {
		return err
	}
	l, err := m.storage.tryLock(ctx, "sweep")
	if err != nil {
		return err
	}
	defer l.release(ctx)
	if err := m.collectGarbage(ctx, time.Now()); err != nil {
		return err
	}
	if err := m.checkRenewals(ctx, slices.Sorted(maps.Keys(names))); err != nil {
		return err
	}
	return m.storage.put(ctx, sweptKey, nil)
}

// collectGarbage deletes the files that are no longer needed.
func (m *Manager) collectGarbage(ctx context.Context, now time.Time) error {
	files, err := m.storage.list(ctx, "", 0)
	if err != nil {
		return err
	}
	if err := m.mirror.refresh(ctx); err != nil {
		return err
	}
	for _, f := range files {
		if !m.isGarbage(f, now) {
			continue
		}
		if err := m.storage.delete(ctx, f.Key); err != nil {
			return err
		}
	}
	return nil
}

// isGarbage reports whether a file can be deleted. It keeps a certificate until it expires and a status until its
// back-off ends, because a name that is removed and added again must not cause more orders.
func (m *Manager) isGarbage(f feed.File, now time.Time) bool {
	old := now.Sub(f.Modified) > keepUnused
	switch folder, name := splitKey(f.Key); folder {
	case certstatus.CertificatePrefix:
		authority, name, _ := strings.Cut(name, "/")
		if h, managed := m.host(name, now); managed && h.authority == authority && h.source != certstatus.SourceSecret {
			return false
		}
		stored := host{name: name, authority: authority}
		m.mirror.fill(&stored)
		return stored.cert == nil || stored.cert.expired(now)
	case certstatus.Prefix:
		h, managed := m.host(name, now)
		return !managed && old && now.After(h.status.NextAttempt)
	case renewalPrefix:
		h, managed := m.host(name, now)
		// The two times are equal if the file has no effect, as when it is about a certificate that has been replaced.
		return !managed || h.cert == nil || h.source == certstatus.SourceSecret || h.renewAt.Equal(h.cert.renewAt)
	case challengePrefix:
		return old
	}
	return false
}

// checkRenewals asks the authority whether certificates should be renewed earlier than planned.
func (m *Manager) checkRenewals(ctx context.Context, names []string) error {
	for _, name := range names {
		h, _ := m.host(name, time.Now())
		// Skip names that do not use ACME, that have no certificate of their own from this CA, or that are due anyway.
		if h.directory == "" || !h.ownsCertificate() || time.Now().After(h.renewAt) {
			continue
		}
		if err := m.acme.probe(ctx); err != nil {
			return err
		}
		info, err := m.acme.renewalWindow(ctx, h.cert)
		if errors.Is(err, acme.ErrUnsupported) {
			return nil
		}
		if err != nil || !info.SuggestedWindow.End.Before(h.renewAt) {
			continue
		}
		m.log.Info("CA requests an early renewal", "host", name, "at", info.SelectedTime, "explanation", info.ExplanationURL)
		data, err := json.Marshal(renewal{Serial: h.cert.Leaf.SerialNumber.String(), At: info.SelectedTime})
		if err != nil {
			return err
		}
		if err := m.storage.put(ctx, renewalPrefix+name, data); err != nil {
			return err
		}
	}
	return nil
}
