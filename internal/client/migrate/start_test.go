package migrate

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/moby/moby/api/types/container"
)

func TestContainersStartAfterTheirDependencies(t *testing.T) {
	for seed := range uint64(200) {
		random, n, needs := rand.New(rand.NewPCG(seed, 0)), &node{}, map[string]string{}
		for i := range 8 {
			name, other := fmt.Sprint("c", i), fmt.Sprint("c", random.IntN(max(i, 1)))
			c := container.InspectResponse{
				ID: name, Name: "/" + name, HostConfig: &container.HostConfig{}, State: &container.State{Running: true},
				Config: &container.Config{Labels: map[string]string{composeService: name}},
			}
			if i > 0 {
				switch needs[name] = other; random.IntN(4) {
				case 0:
					c.HostConfig.NetworkMode = container.NetworkMode("container:" + other)
				case 1:
					c.HostConfig.PidMode = container.PidMode("container:" + other)
				case 2:
					c.HostConfig.Links = []string{"/" + other + ":/" + name + "/alias"}
				default:
					c.Config.Labels[composeDependsOn] = other + ":service_started:false"
				}
			}
			n.Containers = append(n.Containers, c)
		}
		started := map[string]bool{"": true}
		for pending := n.runningContainers(); len(pending) > 0; {
			free := only(pending, func(c container.InspectResponse) bool { return !n.mustWait(c, pending, nil) })
			if len(free) == 0 {
				t.Fatalf("seed %d: %d containers wait for ever", seed, len(pending))
			}
			id := free[random.IntN(len(free))].ID
			if started[id] = true; !started[needs[id]] {
				t.Fatalf("seed %d: %s starts before %s", seed, id, needs[id])
			}
			pending = only(pending, func(c container.InspectResponse) bool { return c.ID != id })
		}
	}
}

func TestAContainerWaitsForHealthOnlyWhileItsDependencyRuns(t *testing.T) {
	n := decode[*node](t, `{"Containers":[
		{"Name":"/app","HostConfig":{},"State":{},"Config":{"Labels":{"`+composeDependsOn+`":"db:service_healthy"}}},
		{"Name":"/db","HostConfig":{},"State":{"Running":true,"Health":{"Status":"healthy"}},"Config":{"Labels":{"`+composeService+`":"db"}}}]}`)
	for state, want := range map[string]bool{
		`{"Running":true,"Health":{"Status":"starting"}}`: true, `{"Running":true,"Health":{"Status":"healthy"}}`: false,
		`{"Running":false}`: false, `null`: false,
	} {
		if n.mustWait(n.Containers[0], nil, func(string) *container.State { return decode[*container.State](t, state) }) != want {
			t.Errorf("%s: want waiting %t", state, want)
		}
	}
}
