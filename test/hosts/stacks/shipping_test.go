//go:build root

package stacks

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/stack/bundle"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestShippedFiles follows a project's files from their upload to three nodes, through a rollback and into a restored swarm.
func TestShippedFiles(t *testing.T) {
	fleet.Parallel(t)
	nodes := []string{"m1", "w1", "w2"}
	f := fleet.New(t, nodes...)
	f.Swarm(nodes[:1], nodes[1:])
	f.Load("busybox", "m1")
	s := shipper{f: f, dir: t.TempDir()}
	s.api = s.dial(f.Socket("m1"))
	s.must(errors.Join(os.Mkdir(s.dir+"/conf", 0o700), os.WriteFile(s.dir+"/conf/key", []byte("key\n"), 0o600),
		os.Symlink("key", s.dir+"/conf/link"), os.Symlink(s.dir+"/page", s.dir+"/conf/out"), os.WriteFile(s.dir+"/page", []byte("one\n"), 0o644)))
	conf, page := s.upload("conf", true), s.upload("page", true)
	f.Do("m1", "image prune -f")
	s.upload("conf", false)
	if list := f.Do("m1", "images -q --filter label="+cluster.LabelFilesOf); list != "" {
		t.Errorf("the list of images has the files:\n%s", list)
	}

	created, err := s.api.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: shippingSpec(conf, page)})
	s.must(err)
	for _, task := range f.Running("m1", "shop_web", 3) {
		f.OutputIs("key key one one one key one 600 1234", task.Node, "exec "+f.Container(task)+" sh -ec", `
			touch /ro/new 2>/dev/null && exit 1
			test /page -nt /bin/busybox
			echo $(cat /ro/link /rw/key /page /ro/deep/page /empty/page /seeded/key /state; stat -c '%a %u' /ro/key)
			for file in /rw/key /rw/new /empty/page /empty/new /seeded/key /state; do echo written >$file; done`)
	}
	if changed := f.Inside("m1", "find "+s.dir+" -uid 1234"); changed != "" {
		t.Errorf("a link led the daemon to %s", changed)
	}

	s.must(os.WriteFile(s.dir+"/page", []byte("two\n"), 0o644))
	if _, err := bundle.Upload(t.Context(), s.api, "blog", page); err == nil || !strings.Contains(err.Error(), "changed during") {
		t.Errorf("upload of a changed file: %v", err)
	}
	current, err := s.api.ServiceInspect(t.Context(), created.ID, client.ServiceInspectOptions{})
	s.must(err)
	_, err = s.api.ServiceUpdate(t.Context(), created.ID,
		client.ServiceUpdateOptions{Version: current.Service.Version, Spec: shippingSpec(conf, s.upload("page", true))})
	s.must(err)
	for _, node := range nodes {
		s.awaitFiles(node, "two written written written")
		f.Do(node, "system prune -af")
	}
	f.Do("m1", "service rollback --detach shop_web")
	s.awaitFiles("w1", "one written written written")
	s.checkRights(conf)

	share := backups.AddShare(f, "m1")
	f.Do("m1", "backup run")
	f.Do("w2", "swarm leave")
	written := f.Do("w2", "volume ls -q --filter name=.writes")
	f.Eventually("a host with only the written copy, which is kept data", func() string {
		f.Do("w2", "system prune -af")
		f.Do("w2", "volume prune -af")
		if left := f.Do("w2", "ps -aq") + f.Do("w2", "volume ls -q"); left != written {
			return left
		}
		return ""
	})
	f.Do("w2", "volume rm "+written)
	f.Eventually("a host without files", func() string {
		f.Do("w2", "system prune -af")
		return f.Do("w2", "images -aq --filter label="+cluster.LabelFilesOf) + f.Do("w2", "volume ls -q")
	})
	f.Inside("w1", "mkdir /run/only-here")
	found, err := bundle.NodesWith(t.Context(), s.api, []string{"/run/only-here", "/nowhere"})
	if want := map[string][]string{"/run/only-here": {"w1"}, "": {"w2"}}; err != nil || !reflect.DeepEqual(found, want) {
		t.Errorf("nodes with the paths: %v, %v, want %v", found, err, want)
	}
	f.Do("w2", "swarm restore --yes --wait-nodes 1 --advertise-addr eth0"+backups.PassphraseFlag(f)+" --target "+share)
	s.awaitFiles("w2", "one key key one")
}

// shippingSpec returns a service that uses a folder and a file in every way.
func shippingSpec(conf, page *bundle.Bundle) swarm.ServiceSpec {
	folder := func(subpath, target string) mount.Mount {
		return mount.Mount{Type: mount.TypeVolume, Source: "shop_data", Target: target,
			VolumeOptions: &mount.VolumeOptions{Subpath: subpath, Labels: map[string]string{cluster.LabelFolder: "./data"}}}
	}
	return swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: "shop_web"}, Mode: swarm.ServiceMode{Global: &swarm.GlobalService{}},
		UpdateConfig: &swarm.UpdateConfig{}, RollbackConfig: &swarm.UpdateConfig{}, // all tasks at once
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{
			Image: "busybox", Args: []string{"sleep", "1000000"}, User: "1234", StopSignal: "KILL",
			Mounts: []mount.Mount{
				conf.Mount("shop", "/ro", true), conf.Mount("shop", "/rw", false), page.Mount("shop", "/page", true),
				page.Mount("shop", "/ro/deep/page", true), {Type: mount.TypeTmpfs, Target: "/ro/tmp"},
				folder("a/b", "/empty"), page.Mount("shop", "/empty/page", false),
				bundle.Seed(conf, "shop", folder("c", "/seeded")), bundle.Seed(page, "shop", folder("d", "/state")),
			},
		}},
	}
}

// shipper uploads the files in dir for the stack shop.
type shipper struct {
	f   *fleet.Fleet
	api client.APIClient
	dir string
}

func (s shipper) must(err error) {
	s.f.T.Helper()
	if err != nil {
		s.f.T.Fatal(err)
	}
}

func (s shipper) dial(socket string) client.APIClient {
	api, err := client.New(client.WithHost("unix://" + socket))
	s.must(err)
	_, err = api.Ping(s.f.T.Context(), client.PingOptions{NegotiateAPIVersion: true})
	s.must(err)
	return api
}

func (s shipper) upload(name string, wantSent bool) *bundle.Bundle {
	t := s.f.T
	t.Helper()
	b, err := bundle.Scan(t.Context(), filepath.Join(s.dir, name), nil, false)
	s.must(err)
	if sent, err := bundle.Upload(t.Context(), s.api, "shop", b); err != nil || sent != wantSent {
		t.Fatalf("upload of %s: sent %t, want %t: %v", name, sent, wantSent, err)
	}
	return b
}

func (s shipper) awaitFiles(node, want string) {
	s.f.T.Helper()
	s.f.Eventually("the files "+want+" on "+node, func() string {
		r := s.f.Shell(node, "echo $($CLI exec $($CLI ps -q) cat /page /rw/key /seeded/key /state)")
		if strings.TrimSpace(r.Out) != want {
			return "got " + r.Out + r.Err
		}
		return ""
	})
}

// checkRights has a client of the stack blog use its own files, and try those of shop.
func (s shipper) checkRights(b *bundle.Bundle) {
	t, socket := s.f.T, filepath.Join(s.f.Root, "m1", "blog.sock")
	s.f.Do("m1", "access socket --role operate --stack blog "+socket)
	api := s.dial(socket)
	create := func(image string, mounts ...mount.Mount) error {
		_, err := api.ContainerCreate(t.Context(), client.ContainerCreateOptions{
			Config: &container.Config{Image: image, Cmd: []string{"true"}}, HostConfig: &container.HostConfig{Mounts: mounts, NetworkMode: "none"},
		})
		return err
	}
	volume := mount.Mount{Type: mount.TypeVolume, Source: "blog_data", Target: "/data"}
	_, err := bundle.Upload(t.Context(), api, "blog", b)
	s.must(errors.Join(err, create("busybox", b.Mount("blog", "/x", true), bundle.Seed(b, "blog", volume))))

	foreign := b.Mount("shop", "/x", true)
	_, id, _ := strings.Cut(foreign.Source, "@")
	_, err = bundle.Upload(t.Context(), api, "shop", b)
	for use, err := range map[string]error{
		"upload": err, "mount": create("busybox", foreign), "seed": create("busybox", bundle.Seed(b, "shop", volume)),
		"mount by id": create("busybox", mount.Mount{Type: mount.TypeImage, Source: id, Target: "/x"}),
	} {
		if !errdefs.IsPermissionDenied(err) {
			t.Errorf("%s of another stack's files: %v", use, err)
		}
	}
	if err := create(id); err == nil || !strings.Contains(err.Error(), "can only be mounted") {
		t.Errorf("container of another stack's files: %v", err)
	}
	if found, err := bundle.NodesWith(t.Context(), api, []string{"/etc"}); found != nil || err != nil {
		t.Errorf("a limited client learns of paths: %v, %v", found, err)
	}
}
