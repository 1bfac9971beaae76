package hosts

import (
	"slices"
	"strings"
	"testing"
)

// TestPrivilegesAndResources tests what an operator can configure on a host for its tasks: generic
// resources, and privileges that Docker's services cannot have.
func TestPrivilegesAndResources(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1")
	f.swarm([]string{"m1"}, nil)
	f.load("busybox", "m1")
	const agent = "service create -d -q --no-resolve-image --name agent --container-label skep.privileged=true --container-label skep.pid=host busybox:1 sleep 1000"
	f.refused(1, "no node allows its tasks privileged and host", "m1", agent)

	f.skep("machine", "create", "--daemon-arg", "--label=skep.allow=privileged,host", "--daemon-arg", "--node-generic-resource=gpu=u1,gpu=u2", "w1")
	f.do("w1", "swarm join --token "+f.do("m1", "swarm join-token -q worker")+" "+f.ip("m1"))
	f.load("busybox", "w1")
	if got := f.do("m1", "node inspect --format", "{{json .Description.Resources.GenericResources}}", "w1"); !strings.Contains(got, `{"Kind":"gpu","Value":"u1"}`) {
		t.Errorf("node inspect: %s", got)
	}
	f.do("m1", agent)
	at := f.running("m1", "agent", 1)[0]
	if at.node != "w1" {
		t.Errorf("it runs on %s", at.node)
	}
	if got := f.do("w1", "inspect --format", "{{.HostConfig.Privileged}} {{.HostConfig.PidMode}}", at.name+"."+at.id); got != "true host" {
		t.Errorf("its container: %s", got)
	}

	f.do("m1", "service create -d -q --no-resolve-image --init --name train --replicas 3 --generic-resource gpu=1 busybox:1", "sh", "-c", "echo $DOCKER_RESOURCE_GPU; sleep 1000")
	f.eventually("two have a piece each, and one says what it waits for", func() string {
		lines := strings.Fields(f.do("m1", "service logs --raw train"))
		slices.Sort(lines)
		errs := f.do("m1", "service ps --no-trunc --format {{.Error}} train")
		if !slices.Equal(lines, []string{"u1", "u2"}) || !strings.Contains(errs, "no suitable node (insufficient resources on 2 nodes)") {
			return strings.Join(lines, " ") + "\n" + errs
		}
		return ""
	})
	f.do("m1", "service update -d -q --no-resolve-image --generic-resource-rm gpu train")
	f.running("m1", "train", 3)
}
