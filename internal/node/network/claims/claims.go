// Package claims records which addresses and subnets the swarm's managers and IPAM plugins have assigned
// to this host. A claim is on disk before anything uses it and until it has been
// released, so that a crash leaks no address.
package claims

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ipam"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/network/jsondir"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// Swarm attaches containers that are not tasks to the swarm's attachable networks.
type Swarm interface {
	// Attach requests an attachment to a network, which is given by name or id, for a container
	// with these DNS names. If wanted is zero, the swarm chooses the address. Kinds of errors:
	// NotFound, and PermissionDenied for a network that is not attachable.
	Attach(ctx context.Context, network, containerID string, wanted netip.Addr, names []string) (Attachment, error)
	// Detach releases an attachment. It is idempotent.
	Detach(ctx context.Context, taskID string) error
}

// Attachment connects a container to a swarm network.
type Attachment struct {
	TaskID    string // identifies it in Detach
	NetworkID string
	Addr      netip.Addr
}

// Claim is what was assigned under one id, which is its TaskID: an attachment to a swarm network or,
// if Plugin is set, subnets and addresses of an IPAM plugin.
type Claim struct {
	Attachment
	Plugin string       `json:",omitempty"`
	Leases []ipam.Lease `json:",omitempty"`
	Swarm  bool         `json:",omitempty"` // the claim of a plugin is an attachment of the swarm as well
}

const (
	// attachTimeout limits how long a container waits for its attachment. Managers refuse at once;
	// the limit is for a swarm without a leader.
	attachTimeout = 20 * time.Second
	// ReleaseTimeout limits how long the end of a container waits for the release of a claim.
	ReleaseTimeout = 3 * time.Second
	retryInterval  = 15 * time.Second
)

// Config configures a Store.
type Config struct {
	Dir     jsondir.Dir
	Swarm   Swarm                  // nil if this host attaches no containers to swarm networks
	Plugins *pluginclient.Registry // nil if there are no IPAM plugins
	Log     *slog.Logger
}

// Store holds the claims of this host.
type Store struct {
	cfg       Config
	releasing keylock.Keyed // by claim
	replaying keylock.Keyed // by network

	mu       sync.Mutex
	claims   map[string]Claim // by id
	pending  map[string]bool  // claims to be released, by id
	replayed map[string]bool  // networks whose plugin knows what it has assigned to them, by id
}

// New returns a Store without claims; Load reads them.
func New(cfg Config) *Store {
	return &Store{cfg: cfg, claims: map[string]Claim{}, pending: map[string]bool{}, replayed: map[string]bool{}}
}

// Load reads the claims from disk. Those that are not in use by any network or sandbox are left over
// from a crash, and Run releases them.
func (s *Store) Load(inUse map[string]bool) error {
	return s.cfg.Dir.Load(func(data []byte) error {
		var c Claim
		if err := json.Unmarshal(data, &c); err != nil {
			return err
		}
		s.claims[c.TaskID] = c
		if !inUse[c.TaskID] {
			s.pending[c.TaskID] = true
		}
		return nil
	})
}

// Attach requests an attachment to a swarm network and records it.
func (s *Store) Attach(ctx context.Context, network, containerID string, wanted netip.Addr, names []string) (Attachment, error) {
	ctx, cancel := context.WithTimeout(ctx, attachTimeout)
	defer cancel()
	at, err := s.cfg.Swarm.Attach(ctx, network, containerID, wanted, names)
	if err != nil {
		return at, err
	}
	if err := s.save(Claim{Attachment: at}); err != nil {
		s.Release(context.WithoutCancel(ctx), at.TaskID)
		return at, err
	}
	return at, nil
}

// Release returns what was assigned under the ids to the swarm and the plugins. If these cannot be
// reached, Run tries again until it succeeds. Empty and unknown ids are ignored.
func (s *Store) Release(ctx context.Context, ids ...string) {
	for _, id := range ids {
		if id == "" {
			continue
		}
		if err := s.tryRelease(ctx, id); err != nil {
			s.cfg.Log.Info("address not released yet", "task", id, "err", err)
			s.mu.Lock()
			s.pending[id] = true
			s.mu.Unlock()
		}
	}
}

// tryRelease is release with ReleaseTimeout.
func (s *Store) tryRelease(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, ReleaseTimeout)
	defer cancel()
	return s.release(ctx, id)
}

// release gives a claim back to its plugin and to the swarm, and deletes its record. An unknown id is no error.
func (s *Store) release(ctx context.Context, id string) error {
	unlock, err := s.releasing.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	s.mu.Lock()
	c, ok := s.claims[id]
	s.mu.Unlock()
	if !ok {
		return nil
	}
	if c.Plugin != "" {
		if err := s.releaseLeases(ctx, c); err != nil {
			return err
		}
	}
	if c.Plugin == "" || c.Swarm { // the claim is an attachment to a swarm network, alone or besides its leases
		if s.cfg.Swarm == nil {
			return errs.Unavailablef("there is no swarm")
		}
		if err := s.cfg.Swarm.Detach(ctx, id); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	if err := s.cfg.Dir.Remove(id); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.claims, id)
	delete(s.pending, id)
	return nil
}

// releaseLeases returns the leases of a claim to its plugin. It skips addresses that the plugin has
// assigned to another claim since: the plugin has released them already, and its answer was lost.
func (s *Store) releaseLeases(ctx context.Context, c Claim) error {
	s.mu.Lock()
	reassigned := map[ipam.Lease]bool{}
	for _, other := range s.claims {
		for _, l := range other.Leases {
			if other.TaskID != c.TaskID && other.Plugin == c.Plugin && l.Addr.IsValid() {
				reassigned[l] = true
			}
		}
	}
	s.mu.Unlock()
	c.Leases = slices.DeleteFunc(slices.Clone(c.Leases), func(l ipam.Lease) bool { return reassigned[l] })
	remaining, err := s.driver(c.Plugin).Release(ctx, c.Leases)
	if len(remaining) < len(c.Leases) {
		c.Leases = remaining
		err = errors.Join(err, s.save(c))
	}
	return err
}

// Run releases pending claims until ctx ends.
func (s *Store) Run(ctx context.Context) error {
	for {
		s.mu.Lock()
		ids := slices.Sorted(maps.Keys(s.pending))
		plugin := map[string]string{}
		for _, id := range ids {
			plugin[id] = s.claims[id].Plugin
		}
		s.mu.Unlock()
		unreachable := map[string]bool{} // plugins, and the swarm as ""
		for _, id := range ids {
			if unreachable[plugin[id]] {
				continue
			}
			if err := s.release(ctx, id); err != nil {
				s.cfg.Log.Debug("address not released yet", "task", id, "err", err)
				unreachable[plugin[id]] = true
			}
		}
		if poll.Sleep(ctx, retryInterval) != nil {
			return nil
		}
	}
}

// Pending returns how many claims are waiting to be released.
func (s *Store) Pending() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.pending)
}

// releasePending releases the pending claims to addresses of a network before more are requested:
// a container that starts again after a crash may request the address that it had.
func (s *Store) releasePending(ctx context.Context, networkID string) error {
	s.mu.Lock()
	var ids []string
	for id := range s.pending {
		if c := s.claims[id]; c.NetworkID == networkID && c.Plugin != "" {
			ids = append(ids, id)
		}
	}
	s.mu.Unlock()
	var failures []error
	for _, id := range ids {
		failures = append(failures, s.release(ctx, id))
	}
	return cmp.Or(errors.Join(failures...), ctx.Err())
}

// addLeases records that a claim has more leases.
func (s *Store) addLeases(c *Claim, leases []ipam.Lease) error {
	if len(leases) == 0 {
		return nil
	}
	c.Leases = slices.Concat(c.Leases, leases)
	return s.save(*c)
}

func (s *Store) save(c Claim) error {
	s.mu.Lock()
	s.claims[c.TaskID] = c
	s.mu.Unlock()
	return s.cfg.Dir.Put(c.TaskID, c)
}
