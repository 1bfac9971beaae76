//go:build root

package builds

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/smalldisk"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// chatter is a command for Compose files that logs 2 MB a second for ever.
const chatter = `[sh, -c, 'l=$$(printf "%01000d\n" $$(seq 200)); while echo "$$l"; do sleep 0.1; done']`

// TestDisksNeverFill deploys changing images of 50 MB to two nodes with disks of 1 GB. One builds them, and the other
// fetches them. The images of the stack's ten revisions alone take half of each disk.
func TestDisksNeverFill(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	const deploys = 200
	f := fleet.New(t, append(smalldisk.Flags(t, fleet.SkepBin()), "m1", "w1")...)
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	byHand := buildApp(f, "by-hand", "one", 1)
	f.Do("m1", "run --rm -v unused:/v busybox sh -c", "echo safe >/v/file")
	dir := t.TempDir()
	fleet.WriteFile(t, filepath.Join(dir, "Dockerfile"), `FROM busybox
COPY version /
RUN head -c 50000000 /dev/urandom >/payload
STOPSIGNAL SIGKILL
`)
	fleet.WriteFile(t, filepath.Join(dir, "compose.yaml"), `services:
  app:
    build: .
    command: `+chatter+`
    deploy: {mode: global, update_config: {monitor: 100ms, parallelism: 0}}
  chatter:
    image: busybox
    command: `+chatter+`
    stop_signal: SIGKILL
    deploy: {mode: global}
`)
	leastFree := map[string]func() int64{"m1": watchFree(f, "m1"), "w1": watchFree(f, "w1")}
	var images []string
	for i := range deploys {
		fleet.WriteFile(t, filepath.Join(dir, "version"), fmt.Sprint(i))
		f.Do("m1", "stack deploy -q -c "+filepath.Join(dir, "compose.yaml")+" shop")
		_, digest, _ := strings.Cut(f.Do("m1", "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} shop_app"), "@")
		images = append(images, digest)
	}
	t.Log("\n" + f.Do("m1", "system df --nodes"))
	runs := func(want int) {
		t.Helper()
		for _, task := range f.Running("m1", "shop_app", 2) {
			if got := f.Do(task.Node, "exec "+task.Name+"."+task.ID+" cat /version"); got != fmt.Sprint(want) {
				t.Errorf("%s runs version %s, want %d", task.Node, got, want)
			}
		}
	}
	f.Do("m1", "stack rollback shop")
	runs(deploys - 2)
	f.Do("m1", fmt.Sprintf("stack rollback shop %d", deploys-8)) // the oldest revision
	runs(deploys - 9)
	for node, least := range leastFree {
		free := least()
		if t.Logf("%s has always had %d MB free", node, free/1e6); free < 20e6 {
			t.Errorf("the disk of %s was full", node)
		}
	}
	if have := imageNodes(f, images[0], "m1", "w1"); len(have) > 0 {
		t.Errorf("%v have the first image", have)
	}
	if len(imageNodes(f, byHand, "m1")) == 0 || f.Do("m1", "run --rm -v unused:/v busybox cat /v/file") != "safe" {
		t.Error("the user's image or volume is gone")
	}
}

// watchFree measures the disk of a machine until the test ends. It returns a function for the fewest free bytes so far.
func watchFree(f *fleet.Fleet, machine string) (least func() int64) {
	path, result := f.Disk(machine), make(chan int64)
	go func(ctx context.Context) {
		for free := int64(math.MaxInt64); ctx.Err() == nil; {
			var st syscall.Statfs_t
			if syscall.Statfs(path, &st) == nil {
				free = min(free, int64(st.Bavail)*st.Bsize)
			}
			select {
			case result <- free:
			case <-time.After(10 * time.Millisecond):
			}
		}
	}(f.T.Context())
	return func() int64 { return <-result }
}

// useDisk takes so much of a machine's disk with a file that the given megabytes stay free.
func useDisk(f *fleet.Fleet, machine string, free int) {
	file := f.DataRoot(machine) + "/full"
	f.Inside(machine, fmt.Sprintf("rm -f %s; fallocate -l $(($(df --output=avail -B1 %s | tail -1) - %d000000)) %[1]s", file, f.DataRoot(machine), free))
}

func diskOf(f *fleet.Fleet, node string) skepapi.NodeDisk {
	f.T.Helper()
	var all []skepapi.NodeDisk
	if err := f.Call("m1", "GET", "/skep/disks?details=1", nil, &all); err != nil {
		f.T.Fatal(err)
	}
	return all[slices.IndexFunc(all, func(d skepapi.NodeDisk) bool { return d.Hostname == node })]
}

// TestShortDisk fills the disk of a worker with data that the node may not remove.
func TestShortDisk(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Skep("machine", append([]string{"create", "w1"}, smalldisk.Flags(t, fleet.SkepBin())...)...)
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	// leave runs an image on the worker once, and waits until no service needs it.
	leave := func(name string, megabytes int) (digest string) {
		digest = buildApp(f, name, name, megabytes, "--output=type=image,compression=uncompressed") // random bytes do not shrink
		f.Do("m1", "service create -d --name "+name+" --constraint node.hostname==w1 "+name)
		f.Running("m1", name, 1)
		for _, task := range f.Tasks("m1", name) {
			if task.Err != "" {
				t.Errorf("a task of %s has failed: %s", name, task.Err)
			}
		}
		f.Do("m1", "service rm "+name)
		f.Eventually("the container is removed", func() string { return f.Do("w1", "ps -aq") })
		return digest
	}
	has := func(digest string) bool { return len(imageNodes(f, digest, "w1")) > 0 }
	tagged := leave("tagged", 0)
	f.Do("w1", "tag "+tagged+" mine")
	old := leave("old", 40)
	if d := diskOf(f, "w1"); !has(old) || d.Details.Reclaimable < 80e6 || d.Details.Images < d.Details.Reclaimable || d.Full {
		t.Errorf("a disk with room: %+v, %+v", d, d.Details)
	}

	useDisk(f, "w1", 220) // below the threshold, and too little for the next image
	large := leave("large", 110)
	if has(old) {
		t.Error("the old image has not made room")
	}
	f.Eventually("the large image is removed", func() string { return strings.Join(imageNodes(f, large, "w1"), "") })

	useDisk(f, "w1", 170) // the first image of a deploy must wait for the second
	file := filepath.Join(t.TempDir(), "compose.yaml")
	fleet.WriteFile(t, file, `services:
  a: {build: {dockerfile_inline: "FROM busybox\nRUN touch /a"}, deploy: {replicas: 0}}
  b: {build: {dockerfile_inline: "FROM busybox\nRUN sleep 7"}, deploy: {replicas: 0}}
`)
	f.Do("m1", "stack deploy -q --build-node w1 -c "+file+" two")
	if _, digest, _ := strings.Cut(f.Do("m1", "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} two_a"), "@"); !has(digest) {
		t.Error("an image was removed before its deploy was over")
	}

	f.Inside("w1", "rm "+f.DataRoot("w1")+"/full")
	unneeded := leave("unneeded", 0)
	f.Skep("machine", "stop", "m1")
	useDisk(f, "w1", 50)
	f.Eventually("the worker warns", func() string {
		if r := f.Try("w1", "info"); !strings.Contains(r.Err, "% of "+f.DataRoot("w1")+" is used") {
			return r.Out + r.Err
		}
		return ""
	})
	if !has(unneeded) {
		t.Error("an image was removed without a leader")
	}
	f.Skep("machine", "start", "m1")
	f.Eventually("the leader knows", func() string {
		if r := f.Try("m1", "system df --nodes"); r.Exit != 0 || !strings.Contains(r.Err, "WARNING: node w1: 95 % of") {
			return r.Out + r.Err
		}
		return ""
	})
	f.Do("m1", "service create -d --name spread --replicas 2 skep/whoami")
	for _, task := range f.Running("m1", "spread", 2) {
		if task.Node != "m1" {
			t.Errorf("the full node has got %s", task.Name)
		}
	}
	useDisk(f, "w1", 30)
	f.Eventually("the image is removed", func() string { return strings.Join(imageNodes(f, unneeded, "w1"), "") })
	if !has(tagged) || !has("busybox") {
		t.Error("an image that a user has tagged or loaded is gone")
	}
	f.Inside("w1", "cat /dev/zero >>"+f.DataRoot("w1")+"/full 2>&1; true")
	f.Skep("machine", "kill", "w1")
	f.Skep("machine", "start", "w1")
	f.Prints("w1", "info", "Swarm: active", "Storage Driver: overlayfs")
	f.Inside("w1", "rm "+f.DataRoot("w1")+"/full")
	f.Eventually("the warning ends", func() string { return diskOf(f, "w1").Warning })
	f.Skep("machine", "stop", "w1")
	f.Refused(1, "node w1 has not answered", "m1", "system df --nodes")
}
