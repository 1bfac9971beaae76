package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestAPausedUpdateResumes(t *testing.T) {
	const (
		first  = `services: {web: {image: busybox, init: true, command: sleep 1d, deploy: {replicas: 3, update_config: {failure_action: pause}}}}`
		second = `services: {web: {image: busybox, init: true, command: sleep 2d, deploy: {replicas: 3, update_config: {failure_action: pause},
  placement: {constraints: [node.labels.mended==yes]}}}}`
		status = "service inspect shop_web --format {{.UpdateStatus.State}}:{{.PreviousSpec.TaskTemplate.ContainerSpec.Args}}"
	)

	for name, resume := range map[string]func(file string) string{
		"service update": func(string) string { return "service update shop_web" },
		"stack deploy":   func(file string) string { return deployLocal + file + " shop" },
	} {
		t.Run(name, func(t *testing.T) {
			inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
				f.Do("m1", deployLocal+f.File(first)+" shop")
				file := f.File(second)
				f.Do("m1", deployLocal+file+" shop --detach")
				time.Sleep(15 * time.Minute) // the first new task finds no node in time
				f.Do("m1", "node update --label-add mended=yes m1")
				time.Sleep(time.Minute)
				f.Says("paused:[sleep 1d]", "m1", status)

				f.Do("m1", resume(file))

				f.Prints("m1", status, "completed:[sleep 1d]")
				if got := f.Do("m1", "ps --no-trunc --format {{.Command}}"); strings.Count(got, "2d") != 3 || strings.Contains(got, "1d") {
					t.Errorf("the containers run:\n%s", got)
				}
			})
		})
	}
}

func TestADrainNamesTheServicesThatItStops(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "node update --availability pause m1")
		f.Do("m1", "service create --no-resolve-image --init --name free busybox sleep 1d")
		f.Do("m1", "service create --no-resolve-image --init --name pinned --constraint node.role==worker busybox sleep 1d")
		f.Do("m1", "service create --name held --constraint node.role==worker --keep-data --mount src=files,dst=/d"+volumeHolder)
		f.Prints("m1", "volume ls --nodes", "files")
		f.Do("m1", "node update --availability active m1")

		contains(t, f.Try("m1", "node update --availability drain w1").Err, "The drain stops pinned until")

		f.Prints("m1", "service ps free --filter desired-state=running --format {{.Node}}{{.CurrentState}}", "m1Running")
		contains(t, f.Try("m1", "node update --availability drain m1").Err, "The drain stops free until")
	})
}
