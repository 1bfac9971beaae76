package volumes

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Checksum runs a command in each task of a service, and returns a checksum of their outputs. It returns an error
// unless all tasks run. It must be called on the leader.
func (a *API) Checksum(ctx context.Context, service string, command []string) (string, error) {
	v := a.calls.Store.View()
	s := v.ServiceByName(service)
	if s == nil {
		return "", errors.New("the service was removed")
	}

	var sums []string
	for _, t := range v.TasksOf(s.ID) {
		if !t.Active() {
			continue
		}
		if t.Status.State != cluster.StateRunning {
			return "", errors.New("one of its tasks does not run")
		}

		request := datacall.Request{Op: datacall.Checksum, Container: t.Status.ContainerID, Command: command}
		reply, err := a.Nodes.Call(ctx, v.Node(t.NodeID), request, nil, nil)
		if err != nil {
			return "", err
		}
		sums = append(sums, reply.Sum)
	}

	if len(sums) == 0 {
		return "", errors.New("it has no task")
	}
	slices.Sort(sums)

	return strings.Join(slices.Compact(sums), " "), nil
}
