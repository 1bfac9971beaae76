//go:build root

package builds

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestImagesGoWithTheirLastRevision uses a disk with plenty of room.
func TestImagesGoWithTheirLastRevision(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	dir := t.TempDir()
	fleet.WriteFile(t, filepath.Join(dir, "Dockerfile"), "FROM busybox\nCOPY version /\n")
	fleet.WriteFile(t, filepath.Join(dir, "compose.yaml"), "services: {app: {build: ., deploy: {replicas: 0}}}")
	var images []string
	for i := range cluster.MaxContents + 2 {
		fleet.WriteFile(t, filepath.Join(dir, "version"), fmt.Sprint(i))
		f.Do("m1", "stack deploy -q -c "+filepath.Join(dir, "compose.yaml")+" shop")
		_, digest, _ := strings.Cut(f.Do("m1", "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} shop_app"), "@")
		if images = append(images, digest); i == 0 {
			f.Do("m1", "tag "+digest+" mine")
		}
	}
	f.Eventually("the image without a revision is gone", func() string { return strings.Join(imageNodes(f, images[1], "m1"), "") })
	if len(imageNodes(f, images[0], "m1")) == 0 || len(imageNodes(f, images[2], "m1")) == 0 {
		t.Error("the tagged image or that of the oldest revision is gone")
	}
}

func TestABuildGetsOnlyTheMemoryThatTasksLeave(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	// The kernel would choose this task before any step.
	f.Do("m1", "service create -d --name db --oom-score-adj 1000 --stop-signal KILL busybox sh -c",
		"dd if=/dev/zero bs=250M count=1 | { head -c 1 >/full; sleep 1d; }")
	task := f.Running("m1", "db", 1)[0]
	f.Do("m1", "exec "+f.Container(task)+" sh -c", "until test -s /full; do sleep 0.1; done")
	f.LimitMemory("m1", 600<<20)
	dir := t.TempDir()
	fleet.WriteFile(t, filepath.Join(dir, "Dockerfile"), `FROM busybox
RUN set -o pipefail; copy="dd bs=150M iflag=fullblock count=3"; $copy </dev/zero | $copy | $copy >/dev/null || exit 1
`)
	f.Refused(1, "out of memory: the server has ", "m1", "build "+dir)
	f.OutputIs("false", "m1", "inspect -f {{.State.OOMKilled}} "+f.Container(task))

	f.Try("m1", "exec "+f.Container(task)+" dd if=/dev/zero of=/dev/null bs=700M count=1")
	await.Warning(f, "m1", true, "of service db", "since the host had no memory left")
	f.Do("m1", "service update --force --detach db")
	f.Skep("machine", "stop", "m1")
	f.Skep("machine", "start", "m1")
	await.Warning(f, "m1", true, "the kernel has killed")
}
