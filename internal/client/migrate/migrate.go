// Package migrate moves a Docker swarm, or a single Docker host, to skep and back. It runs remote.sh through ssh, and
// otherwise uses the Engine APIs of both engines. Package cli has its commands; docs/internals/design/migration.md has the reasons.
package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/client/hosts"
	"github.com/skep-dev/skep/internal/sanitize"
)

// DefaultTimeout is the default of Options.Timeout.
const DefaultTimeout = 5 * time.Minute

// Options are the options of all commands.
type Options struct {
	// Hosts begins with a manager. Nodes that are not named are reached at their addresses, as the same user.
	Hosts []string
	// Without has the host names of nodes that the user knows to be off.
	Without    []string
	Packages   hosts.Packages
	AcceptLoss bool
	// Timeout is how long services may take to serve.
	Timeout time.Duration
	// KeyDir keeps Docker's unlock key while Docker is stopped. If KeyFile is set, the key is read from there instead.
	KeyDir, KeyFile string
	Out             io.Writer
	// Confirm is called before anything is changed. Its error ends the command.
	Confirm func(context.Context) error
	// PlanContext returns a line about the context for the swarm, and a function that writes it.
	PlanContext func(hostname, endpoint string) (line string, write ContextWriter, err error)
	// RemoveContexts removes the contexts that skep wrote for these endpoints.
	RemoveContexts func(endpoints []string) error
}

// phase is the progress of the migration on a host. It is stored on that host before the work that it names begins.
type phase string

const (
	ready     phase = "ready" // the inventory is stored, and Docker still runs
	switching phase = "switching"
	serving   phase = "serving"
	undoing   phase = "undoing"
	undone    phase = "undone"
	finishing phase = "finishing"
	finished  phase = "finished"
)

// migration is the state of one command.
type migration struct {
	Options
	*inventory
	logins        map[string]*host // by address
	unlockKey     string           // Docker's
	contextWriter ContextWriter    // set by confirmRun

	printing sync.Mutex
}

func newMigration(o Options) *migration { return &migration{Options: o, logins: map[string]*host{}} }

func (m *migration) close() {
	for _, h := range m.logins {
		h.close()
	}
}

// say prints a line without control characters, since it may have text from hosts. It is safe for concurrent use.
func (m *migration) say(format string, args ...any) {
	m.printing.Lock()
	defer m.printing.Unlock()
	fmt.Fprintln(m.Out, sanitize.Strip(fmt.Sprintf(format, args...)))
}

// command returns a command line for this swarm.
func (m *migration) command(verb string) string {
	return "`skep migrate " + verb + " " + m.Hosts[0] + "`"
}

// withHint adds a line to an error.
func withHint(ctx context.Context, err error, hint string) error {
	if ctx.Err() != nil {
		return errors.New("interrupted\n" + hint)
	}
	return fmt.Errorf("%w\n%s", err, hint)
}

const unchanged = "Nothing was changed."

// each calls f for all nodes at the same time, and returns their errors.
func each(nodes []*node, f func(*node) error) error {
	var group sync.WaitGroup
	failed := make([]error, len(nodes))
	for i, n := range nodes {
		group.Go(func() {
			if err := f(n); err != nil {
				failed[i] = fmt.Errorf("%s: %w", n.Name, err)
			}
		})
	}
	group.Wait()
	return errors.Join(failed...)
}

// maxRequests is the number of parallel requests to a host. Each is a session of ssh, and sshd allows ten.
const maxRequests = 4

// inParallel calls f for all items, several at a time, and returns their errors.
func inParallel[T any](items []T, f func(T) error) error {
	var group errgroup.Group
	group.SetLimit(maxRequests)
	failed := make([]error, len(items))
	for i, item := range items {
		group.Go(func() error { failed[i] = f(item); return nil })
	}
	_ = group.Wait() // no goroutine returns an error
	return errors.Join(failed...)
}

const (
	apiTime  = 30 * time.Second
	stepTime = 5 * time.Minute
	copyTime = 2 * time.Hour // of one image or plugin
)

// about adds the kind and the name of an object to an error.
func about(kind, name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s %s: %w", kind, name, err)
}
