//go:build root

package stacks

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/stack/bundle"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestAChangedFolderIsShippedAsALayer mounts such a folder in every way, with and without user namespaces.
func TestAChangedFolderIsShippedAsALayer(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "m2")
	f.Skep("machine", "create", "--daemon-arg=--userns-remap=default", "w1")
	f.Swarm([]string{"m1", "m2"}, []string{"w1"})
	f.Load("busybox", "m1")

	s := shipper{f: f, dir: t.TempDir()}
	s.api = s.dial(f.Socket("m1"))
	write := func(name, text string) error { return os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o644) }
	s.must(errors.Join(os.Chmod(s.dir, 0o755), os.Mkdir(s.dir+"/old", 0o755), write("old/file", ""), write("page", "one\n"),
		write("large", strings.Repeat("x", 2<<20))))

	first := s.scanChanges(s.api)
	s.send(s.api, first)
	_, err := s.api.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: layeredSpec(first, "/first")})
	s.must(err)
	for _, task := range f.Running("m1", "shop_web", 2) {
		f.Do(task.Node, "exec "+f.Container(task)+" touch /rw/up")
	}

	// m2 runs no task, so it must first fetch the deployed files.
	s.must(errors.Join(write("page", "two\n"), os.RemoveAll(s.dir+"/old")))
	other := s.dial(f.Socket("m2"))
	second := s.scanChanges(other)
	if size, partial := second.Changes(); !partial || size != 4 {
		t.Fatalf("the change has %d bytes", size)
	}
	s.send(other, second)
	s.checkLayersAreTheStacks(first, second)

	current, err := s.api.ServiceInspect(t.Context(), "shop_web", client.ServiceInspectOptions{})
	s.must(err)
	_, err = s.api.ServiceUpdate(t.Context(), current.Service.ID,
		client.ServiceUpdateOptions{Version: current.Service.Version, Spec: layeredSpec(second, "/second")})
	s.must(err)
	s.awaitOutput("cat /ro/page /rw/page /second/page; ls /ro; ls /rw; test /ro/page -nt /bin/busybox && echo stamped",
		"two two two large page large page up stamped")

	if again := s.scanChanges(s.api); again.Mount("shop", "/ro", true).Source != second.Mount("shop", "/ro", true).Source {
		t.Error("an unchanged folder has another reference")
	}

	f.Do("m1", "service rollback --detach shop_web")
	s.awaitOutput("cat /ro/page /rw/page; ls /ro; ls /rw", "one one large old page large old page up")
}

// layeredSpec returns a service that mounts a folder read-only and writable, and fills a volume at seeded with it.
func layeredSpec(b *bundle.Bundle, seeded string) swarm.ServiceSpec {
	volume := mount.Mount{Type: mount.TypeVolume, Source: "shop_" + filepath.Base(seeded), Target: seeded}
	return swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: "shop_web"}, Mode: swarm.ServiceMode{Global: &swarm.GlobalService{}},
		UpdateConfig: &swarm.UpdateConfig{}, RollbackConfig: &swarm.UpdateConfig{}, // all tasks at once
		TaskTemplate: swarm.TaskSpec{
			Placement: &swarm.Placement{Constraints: []string{"node.hostname!=m2"}},
			ContainerSpec: &swarm.ContainerSpec{
				Image: "busybox", Args: []string{"sleep", "1000000"}, User: "1234", StopSignal: "KILL",
				Mounts: []mount.Mount{b.Mount("shop", "/ro", true), b.Mount("shop", "/rw", false), bundle.Seed(b, "shop", volume)},
			},
		},
	}
}

// scanChanges compares s.dir with what the services mount.
func (s shipper) scanChanges(api client.APIClient) *bundle.Bundle {
	ctx := s.f.T.Context()
	services, err := api.ServiceList(ctx, client.ServiceListOptions{})
	s.must(err)

	b, err := bundle.NewDeployed(api, "shop", services.Items).Scan(ctx, s.dir, nil, false, "/ro")
	s.must(err)
	return b
}

func (s shipper) send(api client.APIClient, b *bundle.Bundle) {
	_, err := bundle.Upload(s.f.T.Context(), api, "shop", b)
	s.must(err)
}

// awaitOutput waits until a script prints words in the tasks on m1 and w1.
func (s shipper) awaitOutput(script, want string) {
	s.f.T.Helper()
	for _, node := range []string{"m1", "w1"} {
		s.f.Eventually("the files on "+node, func() string {
			r := s.f.Shell(node, "echo $($CLI exec $($CLI ps -q) sh -c '"+script+"')")
			if strings.TrimSpace(r.Out) != want {
				return "got " + r.Out + r.Err
			}
			return ""
		})
	}
}

// checkLayersAreTheStacks has a client of the stack blog try to list the files of shop, and to build on their layers.
func (s shipper) checkLayersAreTheStacks(whole, changes *bundle.Bundle) {
	t, socket := s.f.T, filepath.Join(s.f.Root, "m1", "blog.sock")
	s.f.Do("m1", "access socket --role operate --stack blog "+socket)
	api := s.dial(socket)

	_, id, _ := strings.Cut(whole.Mount("shop", "/ro", true).Source, "@")
	list := func(stack string) error {
		return rawapi.CallJSON(t.Context(), api, http.MethodGet, "/skep/files/"+stack+"/list?image="+id, nil, nil)
	}
	if err := list("shop"); !errdefs.IsPermissionDenied(err) {
		t.Errorf("a list of another stack's files: %v", err)
	}
	if err := list("blog"); !errdefs.IsNotFound(err) {
		t.Errorf("a list of another stack's files under the own name: %v", err)
	}
	if _, err := bundle.Upload(t.Context(), api, "blog", changes); !errdefs.IsNotFound(err) {
		t.Errorf("a layer on top of another stack's files: %v", err)
	}
}
