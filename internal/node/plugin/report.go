package plugin

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/skepapi"
)

// Report is the state of a plugin, or of the swarm's change to it.
type Report struct {
	skepapi.PluginState
	// Problem is Err without what only admins may see.
	Problem string
}

// Reports returns the states of the host's plugins and of the swarm's, sorted by name.
func (f *Follower) Reports() (all []Report) {
	jobs := map[string]job{}
	if f.InSwarm() {
		f.mu.Lock()
		for name, j := range f.jobs {
			jobs[name] = *j
		}
		f.mu.Unlock()
	}
	reports := map[string]Report{}
	for _, p := range f.Store.all() {
		reports[p.name] = p.report()
	}
	for name, j := range jobs {
		r, installed := reports[name]
		switch {
		case isInUse(j.err):
			r.State, r.Err, r.Problem = skepapi.PluginWaiting, j.err.Error(), "a change waits until it is not in use"
		case j.err != nil:
			r.State, r.Err, r.Problem = skepapi.PluginFailed, j.err.Error(), "the swarm's version cannot be installed"
		case !j.done:
			r.State = skepapi.PluginPending
		case !installed:
			r.State = skepapi.PluginRemoved
		}
		r.Name, r.Revision = name, j.Revision
		reports[name] = r
	}
	return slices.SortedFunc(maps.Values(reports), func(a, b Report) int { return strings.Compare(a.Name, b.Name) })
}

func (p *instance) report() Report {
	r := Report{PluginState: skepapi.PluginState{Name: p.name, Remote: p.record().Remote, State: skepapi.PluginDisabled}}
	switch st := p.currentStatus(); {
	case st.err != nil:
		r.State, r.Err, r.Problem = skepapi.PluginFailed, withDetails(st.err), st.err.Error()
	case st.running:
		r.State = skepapi.PluginRunning
	case st.starting != nil:
		r.State = skepapi.PluginStarting
	}
	return r
}
