package migrate

import (
	"context"

	"github.com/moby/moby/client"
)

// ContextWriter writes the context for skep. endpoints has those of the nodes by their ids, and is empty without a swarm.
type ContextWriter func(ctx context.Context, manager client.APIClient, endpoints map[string]string) error

// confirmRun announces the context, and asks the user.
func (m *migration) confirmRun(ctx context.Context) error {
	first := m.managers()[0]
	for _, n := range m.managers() {
		if n.host == m.logins[sshURL(m.Hosts[0])] {
			first = n
		}
	}
	line, write, err := m.PlanContext(first.Name, first.Endpoint())
	if err != nil {
		return err
	}
	m.say("%s", line)
	m.contextWriter = write
	return m.Confirm(ctx)
}

func (m *migration) writeContext(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	endpoints := map[string]string{}
	for _, n := range m.present() {
		got, err := n.Skep().Info(ctx, client.InfoOptions{})
		if err != nil {
			return about("node", n.Name, err)
		}
		if id := got.Info.Swarm.NodeID; id != "" {
			endpoints[id] = n.Endpoint()
		}
	}
	return m.contextWriter(ctx, m.managers()[0].Skep(), endpoints)
}

// removeContexts keeps the user's next deploy from reaching a skep that no longer has the volumes.
func (m *migration) removeContexts() {
	var endpoints []string
	for _, n := range m.present() {
		endpoints = append(endpoints, n.Endpoint())
	}
	if err := m.RemoveContexts(endpoints); err != nil {
		m.say("Your context may still lead to skep, which now runs nothing: %v", err)
	}
}
