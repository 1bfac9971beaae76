package migrate

import (
	"context"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/hosts"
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
	m.say("%s A user with sudo joins the group of skep's socket.", line)
	m.contextWriter = write
	return m.Confirm(ctx)
}

func (w ContextWriter) write(ctx context.Context, manager *node, nodes []*node) error {
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	endpoints := map[string]string{}
	for _, n := range nodes {
		got, err := n.Skep().Info(ctx, client.InfoOptions{})
		if err == nil {
			err = hosts.AdmitUser(ctx, n.Login)
		}
		if err != nil {
			return about("node", n.Name, err)
		}
		if id := got.Info.Swarm.NodeID; id != "" {
			endpoints[id] = n.Endpoint()
		}
	}
	return w(ctx, manager.Skep(), endpoints)
}

func endpointsOf(nodes []*node) (endpoints []string) {
	for _, n := range nodes {
		endpoints = append(endpoints, n.Endpoint())
	}
	return endpoints
}
