package confine

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

var (
	twoSeals = cluster.Seals{"shop": {}, "bank": {}}
	inShop   = Sealing{Stack: "shop", Seals: twoSeals}
	outside  = Sealing{Seals: twoSeals}
)

func ofStack(stack string) map[string]string { return map[string]string{cluster.LabelStack: stack} }

func wantRefusal(t *testing.T, name string, err error, words string) {
	t.Helper()
	if (err == nil) != (words == "") || err != nil && !strings.Contains(err.Error(), words) {
		t.Errorf("%s: %v, want %q", name, err, words)
	}
}

func TestTheFinalContainerFitsItsSeal(t *testing.T) {
	type task struct {
		container.CreateRequest
		spec     swarm.ContainerSpec
		networks []*nodeapi.WantedNetwork
	}
	mounts := func(m mount.Mount) func(*task) { return func(x *task) { x.HostConfig.Mounts = []mount.Mount{m} } }
	joins := func(n nodeapi.WantedNetwork) func(*task) {
		return func(x *task) { x.networks = append(x.networks, &n) }
	}
	for name, c := range map[string]struct {
		change          func(*task)
		inside, outside string
	}{
		"nothing":          {func(*task) {}, "", ""},
		"privileged":       {func(x *task) { x.HostConfig.Privileged = true }, "privileged", ""},
		"raw sockets":      {func(x *task) { x.spec.CapabilityAdd = []string{"cap_net_raw"} }, "the capability", ""},
		"the host's DNS":   {func(x *task) { x.spec.DNSConfig = &swarm.DNSConfig{Nameservers: []netip.Addr{netip.IPv6Loopback()}} }, "name server", ""},
		"default bridge":   {func(x *task) { x.networks = nil }, "default bridge", ""},
		"own overlay":      {joins(nodeapi.WantedNetwork{Name: "shop_net", Driver: "overlay"}), "", "shop_net"},
		"own bridge":       {joins(nodeapi.WantedNetwork{Name: "shop_net", Driver: "bridge"}), "shop_net", "shop_net"},
		"other overlay":    {joins(nodeapi.WantedNetwork{Name: "blog_net", Driver: "overlay"}), "blog_net", ""},
		"host path":        {mounts(mount.Mount{Type: mount.TypeBind, Source: "/srv"}), "host path", ""},
		"anonymous volume": {mounts(mount.Mount{Type: mount.TypeVolume}), "", ""},
		"own volume":       {mounts(mount.Mount{Type: mount.TypeVolume, Source: "shop_data"}), "", "shop_data"},
		"other volume":     {mounts(mount.Mount{Type: mount.TypeVolume, Source: "data"}), "the volume data", ""},
		"volume's label":   {mounts(mount.Mount{Type: mount.TypeVolume, VolumeOptions: &mount.VolumeOptions{Labels: ofStack("bank")}}), "bank", "bank"},
		"own label":        {func(x *task) { x.Labels = ofStack("shop") }, "", "shop"},
		"other label":      {func(x *task) { x.Labels = ofStack("blog") }, "blog", ""},
	} {
		x := task{networks: []*nodeapi.WantedNetwork{{Name: "ingress", Ingress: true}}}
		x.Config, x.HostConfig = &container.Config{}, &container.HostConfig{}
		c.change(&x)
		spec := &swarm.TaskSpec{ContainerSpec: &x.spec}
		wantRefusal(t, name+" inside", inShop.CheckContainer(spec, &x.CreateRequest, x.networks), c.inside)
		wantRefusal(t, name+" outside", outside.CheckContainer(spec, &x.CreateRequest, x.networks), c.outside)
	}
}

func TestExistingVolumesStayOnTheirSideOfASeal(t *testing.T) {
	for _, c := range []struct {
		volume          volume.Volume
		inside, outside string
	}{
		{volume.Volume{Name: "shop_data", Driver: "local"}, "", "shop_data"},
		{volume.Volume{Name: "0123abcd", Driver: "local", Labels: ofStack("shop")}, "", "0123abcd"},
		{volume.Volume{Name: "shop_old", Driver: "local", Labels: ofStack("blog")}, "of the stack blog", "shop_old"},
		{volume.Volume{Name: "shop_root", Driver: "local", Options: map[string]string{"device": "/"}}, "options", "shop_root"},
		{volume.Volume{Name: "shop_nas", Driver: "rclone"}, "driver", "shop_nas"},
		{volume.Volume{Name: "data", Driver: "local"}, "the volume data", ""},
	} {
		wantRefusal(t, c.volume.Name+" inside", inShop.CheckVolume(&c.volume), c.inside)
		wantRefusal(t, c.volume.Name+" outside", outside.CheckVolume(&c.volume), c.outside)
		wantRefusal(t, c.volume.Name+" without seals", Sealing{}.CheckVolume(&c.volume), "")
	}
}

func TestImagesCrossNoSeal(t *testing.T) {
	for stack, want := range map[string][2]string{"": {"mounted image", ""}, "shop": {"", "shop"}, "bank": {"bank", "bank"}, "blog": {"blog", ""}} {
		files := map[string]string{cluster.LabelFilesOf: stack}
		wantRefusal(t, "files of "+stack+" inside", inShop.CheckFiles(files), want[0])
		wantRefusal(t, "files of "+stack+" outside", outside.CheckFiles(files), want[1])
	}
	for _, c := range []struct {
		sealing     Sealing
		label, want string
	}{{inShop, "blog", ""}, {outside, "shop", ""}, {outside, "blog", "blog"}} {
		if got := (Origin{Sealing: c.sealing}).ImageLabels(ofStack(c.label))[cluster.LabelStack]; got != c.want {
			t.Errorf("an image of %s in the stack %q: the container has the stack %q, want %q", c.label, c.sealing.Stack, got, c.want)
		}
	}
}

func TestOnlyADoorAdmitsATaskToAnotherStacksNetwork(t *testing.T) {
	seal := &cluster.Seal{SealLists: cluster.SealLists{Doors: []cluster.Door{{Service: "bank_db", Port: 5432, NetworkID: "open"}}}}
	check := func(id string, sysctls map[string]string) error {
		req := &container.CreateRequest{Config: &container.Config{}, HostConfig: &container.HostConfig{Sysctls: sysctls}}
		return Sealing{"shop", cluster.Seals{"shop": seal}}.CheckContainer(&swarm.TaskSpec{}, req,
			[]*nodeapi.WantedNetwork{{ID: id, Name: "bank_net", Driver: "overlay"}})
	}
	if err := check("open", nil); err != nil {
		t.Error(err)
	}
	if check("other", nil) == nil {
		t.Error("a later network with the same name is accepted")
	}
	if check("open", map[string]string{"net.ipv4.conf.all.proxy_arp_pvlan": "1"}) == nil {
		t.Error("a task may answer ARP requests for others in the network of a door")
	}
}
