//go:build root

package services

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestPrivilegesAndResources tests what an operator can configure on a host for its tasks: generic
// resources, and privileges that Docker's services cannot have.
func TestPrivilegesAndResources(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	const agent = "service create -d -q --no-resolve-image --name agent --container-label skep.privileged=true --container-label skep.pid=host busybox:1 sleep 1000"
	f.Refused(1, "no node allows its tasks privileged and host", "m1", agent)

	f.Skep("machine", "create", "--daemon-arg", "--label=skep.allow=privileged,host", "--daemon-arg", "--node-generic-resource=gpu=u1,gpu=u2", "w1")
	f.Do("w1", "swarm join --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1"))
	f.Load("busybox", "w1")
	if got := f.Do("m1", "node inspect --format", "{{json .Description.Resources.GenericResources}}", "w1"); !strings.Contains(got, `{"Kind":"gpu","Value":"u1"}`) {
		t.Errorf("node inspect: %s", got)
	}
	f.Do("m1", agent)
	at := f.Running("m1", "agent", 1)[0]
	if at.Node != "w1" {
		t.Errorf("it runs on %s", at.Node)
	}
	if got := f.Do("w1", "inspect --format", "{{.HostConfig.Privileged}} {{.HostConfig.PidMode}}", at.Name+"."+at.ID); got != "true host" {
		t.Errorf("its container: %s", got)
	}

	f.Do("m1", "service create -d -q --no-resolve-image --init --name train --replicas 3 --generic-resource gpu=1 busybox:1", "sh", "-c", "echo $DOCKER_RESOURCE_GPU; sleep 1000")
	f.Eventually("two have a piece each, and one says what it waits for", func() string {
		lines := strings.Fields(f.Do("m1", "service logs --raw train"))
		slices.Sort(lines)
		errs := f.Do("m1", "service ps --no-trunc --format {{.Error}} train")
		if !slices.Equal(lines, []string{"u1", "u2"}) || !strings.Contains(errs, "no suitable node (insufficient resources on 2 nodes)") {
			return strings.Join(lines, " ") + "\n" + errs
		}
		return ""
	})
	f.Do("m1", "service update -d -q --no-resolve-image --generic-resource-rm gpu train")
	f.Running("m1", "train", 3)
}
