// Package sealed keeps what a node knows about sealed stacks, also across a restart, and gives each such stack a cgroup
// with its limits. The agent passes it the managers' items. The engine, builds, the network manager and the API read it.
package sealed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Config configures Stacks. All fields are required.
type Config struct {
	// File stores the seals. It must survive a reboot.
	File string
	Host *hostinfo.Host
	// CgroupParent is the parent of the stacks' cgroups.
	CgroupParent string
	// Containers returns the records of the host's containers.
	Containers func() []record.Record
	// Refused returns the doors that sealed tasks lack, by the name of their service.
	Refused func() map[string][]cluster.Refusal
	Health  *health.Board
	Log     *slog.Logger
}

// Stacks are the sealed stacks as a node knows them.
type Stacks struct {
	cfg   Config
	state atomic.Pointer[state]

	cgroups keylock.Mutex  // held while cgroups change
	holds   map[string]int // by stack; belongs to the holder of cgroups
	// noCgroups means that the host is known to have none of a sealed stack. It belongs to the holder of cgroups too.
	noCgroups bool
}

// state is what the managers have sent. It is replaced, never changed. The names of its fields are the keys of the file.
type state struct {
	Seals  cluster.Seals
	Border *nodeapi.Border
}

// Open reads the seals that an earlier daemon has stored. Without them, no container of a sealed stack starts until a
// manager has sent them again.
func Open(cfg Config) *Stacks {
	s := &Stacks{cfg: cfg, cgroups: keylock.NewMutex(), holds: map[string]int{}}
	var stored state
	raw, err := os.ReadFile(cfg.File)
	if err == nil {
		err = json.Unmarshal(raw, &stored)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		cfg.Log.Warn("ignoring the stored seals", "err", err)
		stored = state{}
	}
	s.state.Store(&stored)
	return s
}

// Seals returns the seals of the swarm. They must not be changed.
func (s *Stacks) Seals() cluster.Seals { return s.state.Load().Seals }

// Boundary returns the seal of a stack and the addresses of the nodes. Each is nil if it is not known.
func (s *Stacks) Boundary(stack string) (*cluster.Seal, *nodeapi.Border) {
	current := s.state.Load()
	return current.Seals[stack], current.Border
}

// Apply stores the items about sealed stacks, and changes the limits of their cgroups. If complete is set, items are all
// of them, otherwise those that changed. It must not be called concurrently.
func (s *Stacks) Apply(complete bool, items []nodeapi.Item) {
	old := s.state.Load()
	next := old.with(complete, items)
	if reflect.DeepEqual(old, next) {
		return
	}
	if err := s.save(next); err != nil {
		s.cfg.Log.Warn("cannot store the seals; after a restart, sealed tasks start only when a manager answers", "err", err)
	}
	s.state.Store(next)
	s.updateCgroups()
}

// with returns the state after items.
func (old *state) with(complete bool, items []nodeapi.Item) *state {
	next := *old
	if complete {
		next = state{}
	}
	next.Seals = nodeapi.ApplySeals(next.Seals, items)
	for _, it := range items {
		if it.Kind == nodeapi.ItemBorder {
			next.Border = it.Border
		}
	}
	return &next
}

// save writes the file. If it cannot, it removes it: an outdated seal could allow too much.
func (s *Stacks) save(st *state) (err error) {
	if len(st.Seals) > 0 {
		var raw []byte
		if raw, err = json.Marshal(st); err == nil {
			err = atomicfile.WriteFile(s.cfg.File, raw)
		}
		if err == nil {
			return nil
		}
	}
	if removeErr := os.Remove(s.cfg.File); !errors.Is(removeErr, fs.ErrNotExist) {
		err = errors.Join(err, removeErr)
	}
	return err
}

// checkInterval is the time between two rounds of Run.
const checkInterval = 10 * time.Second

// Run removes unused cgroups, restores the limits of the others, and reports containers that do not fit a seal
// and refused connections, until ctx ends.
func (s *Stacks) Run(ctx context.Context) error {
	for {
		s.updateCgroups()
		var found, refused map[string]string
		if seals := s.Seals(); len(seals) > 0 {
			containers := s.cfg.Containers()
			found, refused = intruders(seals, containers), refusals(seals, containers, s.cfg.Refused())
		}
		s.cfg.Health.Replace(health.SealRefused, refused)
		s.cfg.Health.Replace(health.SealIntruder, found)
		if poll.Sleep(ctx, checkInterval) != nil {
			s.updateCgroups() // a shutdown may have stopped the last containers
			return nil
		}
	}
}

// intruders returns the sealed stack of each container that is no task, but has the label or a volume of such a stack.
func intruders(seals cluster.Seals, containers []record.Record) map[string]string {
	found := map[string]string{}
	for _, c := range containers {
		if c.Swarm {
			continue
		}
		if stack := c.Config.Labels[cluster.LabelStack]; seals[stack] != nil {
			found[c.Name] = stack
		}
		for _, m := range c.Mounts {
			if stack := seals.OwnerOf(m.Name); stack != "" && m.Type == mount.TypeVolume {
				found[c.Name] = stack
			}
		}
	}
	return found
}

// maxNamed is the number of refused destinations in one message.
const maxNamed = 3

// refusals returns a message for each service whose tasks lack doors, by the service's id. lacking has those doors by
// the service's name.
func refusals(seals cluster.Seals, containers []record.Record, lacking map[string][]cluster.Refusal) map[string]string {
	found := map[string]string{}
	for _, c := range containers {
		service, stack := c.Config.Labels[cluster.LabelServiceName], c.Config.Labels[cluster.LabelStack]
		if refused := lacking[service]; c.Swarm && len(refused) > 0 && seals[stack] != nil {
			found[c.Config.Labels[cluster.LabelServiceID]] = service + describeRefusals(stack, seals[stack], refused)
		}
	}
	return found
}

// describeRefusals returns the end of a sentence about a service. It suggests no door to a node.
func describeRefusals(stack string, seal *cluster.Seal, refused []cluster.Refusal) string {
	slices.SortFunc(refused, func(a, b cluster.Refusal) int { return strings.Compare(a.String(), b.String()) })

	var names []string
	var doors []cluster.Door
	for _, x := range refused[:min(len(refused), maxNamed)] {
		if x.OfNode {
			names = append(names, x.String()+" (a node)")
			continue
		}
		names = append(names, x.String())
		doors = append(doors, x.Door)
	}

	text := fmt.Sprintf(" was refused %s by its seal", strings.Join(names, ", "))
	if len(doors) > 0 && !seal.Since.IsZero() { // Since is zero for a preview, which can have no doors
		text += fmt.Sprintf("; if it needs that, an admin runs '%s'", advice.OpenCommand(stack, doors...))
	}

	return text
}
