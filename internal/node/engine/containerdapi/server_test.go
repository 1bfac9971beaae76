package containerdapi

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"testing"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/engine/record"
)

// TestContainerdsClientFindsContainers checks that containerd's client finds containers in Docker's
// namespace, with the fields that cAdvisor reads, and cannot change them.
func TestContainerdsClientFindsContainers(t *testing.T) {
	rec := record.Record{ID: "c1", Name: "web", ImageName: "nginx", Path: "nginx", RunDir: "/run/skep/c/c1", Created: time.Unix(1, 0),
		Config: &container.Config{Labels: map[string]string{"a.b": "c"}}, HostConfig: &container.HostConfig{}}
	ended := rec
	rec.State = record.State{Status: container.StateRunning, Pid: 7}
	ended.ID = "c2"
	s := &Containers{All: func() []record.Record { return []record.Record{rec, ended} }, Cgroup: func(r record.Record) string { return "/skep/" + r.ID }, Version: "2"}
	path := filepath.Join(t.TempDir(), "sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- s.Serve(ctx, l) }()
	client, err := containerd.New(path)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	docker := namespaces.WithNamespace(t.Context(), "moby")
	c, err := client.LoadContainer(docker, "c1")
	if err != nil {
		t.Fatal(err)
	}
	if spec, err := c.Spec(docker); err != nil || spec.Root.Path != "/run/skep/c/c1/rootfs" || spec.Linux.CgroupsPath != "/skep/c1" {
		t.Errorf("%+v, %v", spec, err)
	}
	if task, err := c.Task(docker, nil); err != nil || task.Pid() != 7 {
		t.Errorf("%v, %v", task, err)
	}
	if v, err := client.Version(docker); err != nil || v.Version != "2" {
		t.Errorf("%v, %v", v, err)
	}
	for filter, want := range map[string]int{"": 2, `labels."a.b"==c`: 2, "id==c2": 1, "image==x": 0} {
		if got, err := client.Containers(docker, filter); err != nil || len(got) != want {
			t.Errorf("%q: %d containers, %v; want %d", filter, len(got), err, want)
		}
	}
	if _, err := client.LoadContainer(namespaces.WithNamespace(t.Context(), "k8s.io"), "c1"); !errdefs.IsNotFound(err) {
		t.Errorf("in another namespace: %v", err)
	}
	if err := c.Delete(docker); err == nil {
		t.Error("a container was deleted")
	}
	if _, err := client.Server(docker); err == nil {
		t.Error("Server succeeded, so buildkitd would mistake the socket for a full containerd")
	}
	stop()
	if err := <-served; err != nil && !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
