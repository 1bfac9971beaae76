package migrate

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/limit/poll"
)

// The labels that Compose gives its containers.
const (
	composeProject   = "com.docker.compose.project"
	composeService   = "com.docker.compose.service"
	composeOneOff    = "com.docker.compose.oneoff"
	composeImage     = "com.docker.compose.image"
	composeHash      = "com.docker.compose.config-hash"
	composeDependsOn = "com.docker.compose.depends_on" // SERVICE[:CONDITION[:RESTART]],…
)

const startPoll = 250 * time.Millisecond

// runningContainers returns the migrated containers that ran before the switch.
func (n *node) runningContainers() []container.InspectResponse {
	return only(n.movedContainers(), func(c container.InspectResponse) bool { return c.State.Running })
}

func isHealthy(s *container.State) bool {
	return s.Health != nil && s.Health.Status == container.Healthy
}

// dependencies returns the names of the containers that must start before c. The value is true if that container must
// also be healthy, which is only asked of one that was.
func (n *node) dependencies(c container.InspectResponse) map[string]bool {
	names, host := map[string]bool{}, c.HostConfig
	for _, other := range []string{host.NetworkMode.ConnectedContainer(), host.PidMode.Container(), host.IpcMode.Container()} {
		if other != "" {
			names[n.containerName(other)] = false
		}
	}
	for _, link := range host.Links {
		other, _, _ := strings.Cut(link, ":")
		names[path.Base(other)] = false
	}
	for entry := range strings.SplitSeq(c.Config.Labels[composeDependsOn], ",") {
		service, condition, _ := strings.Cut(entry, ":")
		for _, other := range n.runningContainers() {
			l := other.Config.Labels
			if service != "" && l[composeService] == service && l[composeProject] == c.Config.Labels[composeProject] && l[composeOneOff] != "True" {
				names[nameOf(other)] = strings.HasPrefix(condition, "service_healthy") && isHealthy(other.State)
			}
		}
	}
	return names
}

// startContainers starts the containers that ran before the switch, each after its dependencies or else after timeout.
// It repeats a start that fails until retryTime has passed, and then goes on with the others.
func (n *node) startContainers(ctx context.Context, api *client.Client, timeout, retryTime time.Duration) (failed error) {
	pending, began := n.runningContainers(), time.Now()
	n.unstarted = nil
	stateOf := func(name string) *container.State {
		got, _ := api.ContainerInspect(ctx, name, client.ContainerInspectOptions{}) // watch reports a container that is missing
		return got.Container.State
	}
	for {
		for _, c := range pending {
			if time.Since(began) < timeout && n.mustWait(c, pending, stateOf) {
				continue
			}
			if _, err := api.ContainerStart(ctx, nameOf(c), client.ContainerStartOptions{}); err != nil {
				if time.Since(began) < retryTime {
					continue
				}
				failed, n.unstarted = errors.Join(failed, about("container", nameOf(c), err)), append(n.unstarted, c.ID)
			}
			pending = only(pending, func(other container.InspectResponse) bool { return other.ID != c.ID })
		}
		if len(pending) == 0 {
			return failed
		}
		if err := poll.Sleep(ctx, startPoll); err != nil {
			return err
		}
	}
}

// mustWait reports whether a dependency of c is pending, or runs and has yet to become healthy.
func (n *node) mustWait(c container.InspectResponse, pending []container.InspectResponse, stateOf func(string) *container.State) bool {
	for name, needsHealth := range n.dependencies(c) {
		if slices.ContainsFunc(pending, func(other container.InspectResponse) bool { return nameOf(other) == name }) {
			return true
		}
		if needsHealth {
			if s := stateOf(name); s != nil && s.Running && !isHealthy(s) {
				return true
			}
		}
	}
	return false
}
