package plugin

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// instance is an installed plugin.
type instance struct {
	store    *Store
	id, name string
	// endSupervisor ends the goroutine that keeps the plugin running, and waits for it. It is nil while there is none,
	// and guarded by the lock of the name.
	endSupervisor func()

	mu     sync.Mutex
	rec    record
	status status
}

// status is the state of a plugin's process. The zero value is that of a disabled plugin.
type status struct {
	starting chan struct{} // closed when the status is replaced; nil if it is not starting
	running  bool
	// err is why the plugin does not work. After repeated failures it stays set until the plugin has run for a while.
	err error
}

var (
	errDisabled = errors.New("it is disabled")
	errStarting = errors.New("it is starting")
	errHangs    = errors.New("it runs, but does not answer")
)

func newInstance(s *Store, rec record) *instance {
	return &instance{store: s, id: rec.ID, name: rec.Name, rec: rec}
}

// container returns the name of the plugin's container.
func (p *instance) container() string { return "plugin-" + p.id }

func (p *instance) record() record {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.rec
}

func (p *instance) currentStatus() status {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.status
}

func (p *instance) socket() string {
	return filepath.Join(p.socketDir(), p.record().Config.Interface.Socket)
}

// setStatus tells the Registry of a new status, and wakes the callers that wait for a start. Calls do not overlap.
func (p *instance) setStatus(st status) {
	config := p.record().Config
	m := pluginclient.Managed{Name: p.name, Socket: p.socket(), LogDir: p.logDir(), HostMount: p.mountDir(), Starting: st.starting}
	m.Kinds, _ = kindsOf(&config) // it was valid when it was installed
	if config.PropagatedMount != "" {
		m.Mount = path.Clean(config.PropagatedMount)
	}
	switch {
	case st.running:
		m.Hangs = errors.Is(st.err, errHangs)
	case st.err != nil:
		m.Err = st.err
	case st.starting != nil:
		m.Err = errStarting
	default:
		m.Err, m.Disabled = errDisabled, true
	}
	p.store.cfg.Registry.Put(m)
	p.mu.Lock()
	old := p.status
	p.status = st
	p.mu.Unlock()
	if old.starting != nil {
		close(old.starting)
	}
	p.store.cfg.Changed()
}

// start keeps the plugin running until stop. The channel gets the result of the first attempt.
func (p *instance) start(timeout time.Duration) <-chan error {
	ctx, cancel := context.WithCancel(p.store.ctx)
	s := &supervisor{instance: p, timeout: timeout, first: make(chan error, 1)}
	done := make(chan struct{})
	p.setStatus(status{starting: make(chan struct{})})
	if !p.store.background(func() { defer close(done); s.run(ctx) }) {
		close(done)
		s.report(errClosed)
	}
	p.endSupervisor = func() { cancel(); <-done }
	return s.first
}

// stop stops the plugin's process.
func (p *instance) stop(ctx context.Context) error {
	if p.endSupervisor != nil {
		p.endSupervisor()
		p.endSupervisor = nil
	}
	p.setStatus(status{})
	if err := p.store.containers.stop(ctx, p.container()); err != nil {
		return fmt.Errorf("plugin %s: %w", p.name, err)
	}
	p.unmountUnused()
	return nil
}
