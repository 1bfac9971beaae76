package hosts

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/stacks"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// shop is a swarm with the stacks shop and bank, each with a network and a secret. All its writes are an admin's.
type shop struct {
	*Swarm
	*testing.T
	secrets map[string]*api.SecretReference // by stack
}

func withShop(t *testing.T, play func(*testing.T, *shop)) {
	synctest.Test(t, func(t *testing.T) {
		s := &shop{New(t, 1, 0), t, map[string]*api.SecretReference{}}
		defer s.Close()
		for _, stack := range []string{"shop", "bank"} {
			_, err := s.API().Networks.Create(t.Context(), network.CreateRequest{Name: stack + "_net", Driver: "overlay", Labels: inStack(stack)})
			s.must(err)
			id, err := s.API().Secrets.Create(t.Context(), api.SecretSpec{Annotations: api.Annotations{Name: stack + "_key", Labels: inStack(stack)}, Data: []byte("x")})
			s.must(err)
			s.secrets[stack] = &api.SecretReference{SecretID: id, SecretName: stack + "_key", File: &api.SecretReferenceFileTarget{Name: "key", UID: "0", GID: "0"}}
		}
		Until(t, time.Minute, "the node has a session", func() bool { return s.API().Store.View().Nodes()[0].SupportedFormat > 0 })
		play(t, s)
		time.Sleep(time.Minute) // for the monitor
	})
}

func inStack(name string) map[string]string { return map[string]string{cluster.LabelStack: name} }

func (s *shop) must(err error) {
	if s.Helper(); err != nil {
		s.Fatal(err)
	}
}

func (s *shop) refused(what string, err error, words ...string) {
	s.Helper()
	if err == nil || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(err.Error(), w) }) {
		s.Errorf("%s: %v, want an error with %q", what, err, words)
	}
}

func (s *shop) stacks() *stacks.API {
	calls, err := s.Hosts[0].Stacks()
	s.must(err)
	return calls
}

func (s *shop) seal() error {
	_, err := s.stacks().Seal(s.Context(), "shop", skepapi.SealRequest{Memory: 1 << 30, NanoCPUs: 1e9, Add: cluster.SealLists{
		HostNames: []string{"shop.test", "*.shop.test"}, Ports: []uint16{8080}, Images: []string{Image},
	}})
	return err
}

// member returns a service of the stack that its name begins with.
func member(name string, replicas uint64, edits ...func(*spec)) spec {
	s, stack := service(name, replicas), name[:strings.Index(name, "_")]
	s.Labels, s.TaskTemplate.Networks = inStack(stack), []api.NetworkAttachmentConfig{{Target: stack + "_net"}}
	for _, edit := range edits {
		edit(&s)
	}
	return s
}

func (s *shop) create(x spec) error {
	_, err := s.API().Services.Create(s.Context(), x, control.ServiceOptions{})
	return err
}

func (s *shop) update(x spec, opts control.ServiceOptions) error {
	old := s.API().Store.View().ServiceByName(x.Name)
	_, err := s.API().Services.Update(s.Context(), old.ID, old.Version, x, opts)
	return err
}

func (s *shop) tasks(name string) (running []*cluster.Task) {
	v := s.API().Store.View()
	return slices.DeleteFunc(slices.Clone(v.TasksOf(v.ServiceByName(name).ID)), func(t *cluster.Task) bool {
		return t.Status.State != cluster.StateRunning
	})
}

func labelled(pairs ...string) func(*spec) {
	return func(s *spec) {
		for pair := range slices.Chunk(pairs, 2) {
			s.Labels[pair[0]] = pair[1]
		}
	}
}

func mounts(m mount.Mount) func(*spec) {
	m.Target = "/m"
	return func(s *spec) { s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{m} }
}

func attached(target string) func(*spec) {
	return func(s *spec) { s.TaskTemplate.Networks = []api.NetworkAttachmentConfig{{Target: target}} }
}

func publishes(p api.PortConfig) func(*spec) {
	return func(s *spec) { s.EndpointSpec = &api.EndpointSpec{Ports: []api.PortConfig{p}} }
}

func reserves(bytes int64) func(*spec) {
	return func(s *spec) {
		s.TaskTemplate.Resources = &api.ResourceRequirements{Reservations: &api.Resources{MemoryBytes: bytes}}
	}
}

func TestASealBindsAdmins(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.must(s.seal())
		in := func(edit func(*cont)) func(*spec) { return func(x *spec) { edit(x.TaskTemplate.ContainerSpec) } }
		secretOf := func(stack string) func(*spec) {
			return in(func(c *cont) { c.Secrets = []*api.SecretReference{s.secrets[stack]} })
		}
		const router, auth = "traefik.http.routers.r.rule", "traefik.http.middlewares.a.forwardauth.address"
		nfs := &mount.VolumeOptions{DriverConfig: &mount.Driver{Options: map[string]string{"type": "nfs", "device": ":/x", "o": "addr=10.0.0.9"}}}
		files := func(stack string) func(*spec) {
			return mounts(mount.Mount{Type: "image", Source: cluster.FilesRepository + ":" + stack + "@sha256:" + strings.Repeat("a", 64)})
		}
		for i, c := range []struct {
			stack string
			rule  int // 0 if it is accepted
			edit  func(*spec)
		}{
			{"shop", 0, secretOf("shop")},
			{"shop", 0, attached("none")},
			{"shop", 0, files("shop")},
			{"shop", 0, mounts(mount.Mount{Type: "volume", Source: "{{.Service.Name}}_{{.Task.Slot}}"})},
			{"shop", 0, labelled(labels.HTTPHost, "shop.test,a.shop.test")},
			{"shop", 0, publishes(api.PortConfig{TargetPort: 80, PublishedPort: 8080})},
			{"shop", 2, func(x *spec) { x.Name = "web" }},
			{"shop", 2, func(x *spec) { x.Labels = nil }},
			{"shop", 2, in(func(c *cont) { c.Labels = inStack("bank") })},
			{"bank", 2, labelled(cluster.LabelStack, "shop_prod")},
			{"bank", 2, func(x *spec) { x.Name = "SHOP_web" }},
			{"shop", 3, func(x *spec) { x.TaskTemplate.Networks = nil }},
			{"shop", 4, in(func(c *cont) { c.CapabilityAdd = []string{"CAP_SYS_ADMIN"} })},
			{"shop", 4, in(func(c *cont) { c.Ulimits = []*container.Ulimit{{Name: "rtprio", Soft: 99, Hard: 99}} })},
			{"shop", 4, mounts(mount.Mount{Type: "bind", Source: "/etc"})},
			{"shop", 4, mounts(mount.Mount{Type: "volume", Source: "shop_nfs", VolumeOptions: nfs})},
			{"shop", 4, func(x *spec) { x.TaskTemplate.LogDriver = &api.Driver{Name: "syslog"} }},
			{"shop", 4, func(x *spec) { x.TaskTemplate.LogDriver = &api.Driver{Options: map[string]string{"tag": "bank"}} }},
			{"shop", 4, labelled(auth, "http://10.0.0.9/")},
			{"shop", 5, attached("host")},
			{"shop", 5, attached("bank_net")},
			{"shop", 5, secretOf("bank")},
			{"shop", 5, files("bank")},
			{"shop", 5, mounts(mount.Mount{Type: "image", Source: Image})},
			{"shop", 5, mounts(mount.Mount{Type: "volume", Source: "bank_data"})},
			{"shop", 5, labelled(auth, "http://bank_auth/")},
			{"shop", 5, labelled(labels.HTTPHost, "b.shop.test", labels.Middlewares, labels.MiddlewaresShared)},
			{"bank", 5, attached("shop_net")},
			{"bank", 5, secretOf("shop")},
			{"bank", 5, files("shop")},
			{"bank", 5, mounts(mount.Mount{Type: "volume", Source: "shop_data"})},
			{"bank", 5, labelled(auth, "http://shop_auth/")},
			{"shop", 6, labelled(labels.HTTPHost, "bank.test")},
			{"shop", 6, labelled(router, "PathPrefix(`/`)", "traefik.http.services.s.loadbalancer.server.port", "80")},
			{"shop", 6, publishes(api.PortConfig{TargetPort: 80, PublishedPort: 8081})},
			{"shop", 6, publishes(api.PortConfig{TargetPort: 80})},
			{"shop", 6, publishes(api.PortConfig{TargetPort: 80, PublishedPort: 8080, Protocol: "udp", PublishMode: "host"})},
			{"bank", 6, labelled(labels.HTTPHost, "c.shop.test")},
			{"bank", 6, publishes(api.PortConfig{TargetPort: 80, PublishedPort: 8080, Protocol: "udp"})},
			{"shop", 8, in(func(c *cont) { c.Image = "bank_web@sha256:" + strings.Repeat("b", 64) })},
			{"shop", 10, mounts(mount.Mount{Type: "volume", Source: "shop_{{range .Service.Labels}}x{{end}}"})},
			{"shop", 10, func(x *spec) {
				x.Mode = api.ServiceMode{ReplicatedJob: &api.ReplicatedJob{}}
				labelled(labels.Schedule, "@hourly", labels.ScheduleOverlap, labels.OverlapAllow)(x)
			}},
			{"shop", 10, func(x *spec) { reserves(2 << 30)(x); labelled(labels.HookPre, "migrate")(x) }},
			{"shop", 10, in(func(c *cont) { c.StopGracePeriod = new(time.Hour) })},
			{"shop", 10, in(func(c *cont) {
				for i := range 101 {
					ref := *s.secrets["shop"]
					ref.File = &api.SecretReferenceFileTarget{Name: fmt.Sprint("key", i), UID: "0", GID: "0"}
					c.Secrets = append(c.Secrets, &ref)
				}
			})},
			{"shop", 10, func(x *spec) { x.Mode.Replicated.Replicas = new(uint64(501)) }},
			{"shop", 10, func(x *spec) { reserves(400 << 20)(x); labelled(labels.Scale, "1..3", labels.ScaleMemory, "50%")(x) }},
		} {
			x := member(fmt.Sprint(c.stack, "_", i), 0, c.edit)
			if err := s.create(x); c.rule == 0 && err != nil {
				t.Errorf("case %d: %v", i, err)
			} else if c.rule != 0 {
				s.refused(fmt.Sprint("case ", i), err, "the stack shop is sealed", fmt.Sprintf("(rule %d)", c.rule))
			}
		}

		_, err := s.stacks().Seal(t.Context(), "shop", skepapi.SealRequest{Remove: cluster.SealLists{Ports: []uint16{1234}}})
		s.refused("a port that the seal lacks", err, "does not have 1234")
		s.must(s.create(member("bank_site", 0, labelled(labels.HTTPHost, "taken.test"))))
		if err := s.create(member("shop_site", 0, labelled(labels.HTTPHost, "taken.test"))); err == nil || strings.Contains(err.Error(), "bank") {
			t.Errorf("the host name of another stack: %v, want an error that does not name it", err)
		}
		subnet := &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.9.0.0/24")}}}
		_, err = s.API().Networks.Create(t.Context(), network.CreateRequest{Name: "shop_fixed", Driver: "overlay", IPAM: subnet, Labels: inStack("shop")})
		s.refused("a subnet", err, "(rule 3)")
		_, err = s.API().Configs.Create(t.Context(), api.ConfigSpec{Annotations: api.Annotations{Name: "shop.revision.7"}, Data: []byte("x")})
		s.refused("a revision without the label", err, "(rule 2)")
		for _, r := range []cluster.ClientRights{
			{Role: cluster.RoleAdmin, Stacks: []string{"shop"}}, {Role: cluster.RoleOperate, Stacks: []string{"shop", "bank"}},
			{Role: cluster.RoleOperate, Stacks: []string{"shop"}, HostPaths: []string{"/srv"}},
		} {
			s.refused("a grant", s.API().Calls.Propose(t.Context(), store.Grants.Create(&cluster.Grant{ID: "ci", Name: "ci", ClientRights: r})), "(rule 7)")
		}
	})
}

func TestSealListsWhatDoesNotFitAndChangesNothing(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.must(s.create(member("shop_web", 1, mounts(mount.Mount{Type: "bind", Source: "/"}), labelled(labels.HTTPHost, "other.test"))))
		s.must(s.create(member("bank_spy", 0, attached("shop_net"))))
		Until(t, time.Minute, "shop_web has a task", func() bool {
			return len(s.API().Store.View().TasksOf(s.API().Store.View().ServiceByName("shop_web").ID)) > 0
		})
		s.refused("seal", s.seal(), "service shop_web has the host path /", "--host-name 'other.test'", "service bank_spy is outside of the stack")
		if v := s.API().Store.View(); v.Seals() != nil || v.ServiceByName("shop_web").Spec.TaskTemplate.ForceUpdate != 0 {
			t.Error("the refused command has changed something")
		}

		s.must(s.API().Services.Remove(t.Context(), "bank_spy"))
		s.must(s.update(member("shop_web", 0), control.ServiceOptions{}))
		time.Sleep(time.Minute) // without a task, the seal leaves the previous spec alone
		s.must(s.seal())
		s.refused("the way back to the host path", s.update(member("shop_web", 0), control.ServiceOptions{Rollback: "previous"}), "(rule 4)")
		_, err := s.stacks().Unseal(t.Context(), "shop")
		s.must(err)
		s.must(s.update(member("shop_web", 0), control.ServiceOptions{Rollback: "previous"}))
	})
}

func TestNoTaskOutlivesANewSeal(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		slow := func(x *spec) { x.UpdateConfig = &api.UpdateConfig{Parallelism: 1, Delay: 24 * time.Hour} }
		s.must(s.create(member("shop_web", 2, slow)))
		Until(t, time.Minute, "two tasks", func() bool { return len(s.tasks("shop_web")) == 2 })
		time.Sleep(time.Second)
		s.must(s.seal())
		since := s.API().Store.View().Seals()["shop"].Since
		old := func() (n int) {
			return len(slices.DeleteFunc(s.tasks("shop_web"), func(t *cluster.Task) bool { return !t.CreatedAt.Before(since) }))
		}
		time.Sleep(cluster.SealGrace - time.Minute)
		if listed, _ := s.stacks().Seals(t.Context()); old() != 1 || !slices.Equal(listed[0].Replacing, []string{"shop_web"}) {
			t.Fatalf("%d old tasks during the update's delay, want 1; the list has %v", old(), listed)
		}
		Until(t, 3*time.Minute, "two new tasks", func() bool { return old() == 0 && len(s.tasks("shop_web")) == 2 })
	})
}

func TestWritesAtOnceCannotExceedASeal(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.must(s.seal())
		var writers sync.WaitGroup
		for i := range 20 {
			writers.Go(func() { _ = s.create(member(fmt.Sprint("shop_", i), 1, reserves(300<<20))) }) // most are refused
		}
		writers.Wait()
		if n := len(s.API().Store.View().Services()); n != 3 {
			t.Errorf("%d services reserve 300 MiB each of 1 GiB, want 3", n)
		}
	})
}

func TestAStackOverItsLimitCanShrink(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.must(s.seal())
		global := func(x *spec) { x.Mode = api.ServiceMode{Global: &api.GlobalService{}} }
		s.must(s.create(member("shop_agent", 0, global, reserves(600<<20))))
		s.must(s.create(member("shop_web", 2, reserves(100<<20))))
		w := newHost(t, s.LAN, s.monitor, 2) // its task takes the stack over the limit
		s.Hosts = append(s.Hosts, w)
		s.join(w, api.NodeRoleWorker)
		s.must(s.update(member("shop_web", 1, reserves(100<<20)), control.ServiceOptions{}))
		s.refused("growing", s.update(member("shop_web", 2, reserves(100<<20)), control.ServiceOptions{}), "(rule 10)")
	})
}

func TestARoutedServiceRollsBackAfterItsSeal(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		web := member("shop_web", 0, labelled(labels.HTTPHost, "shop.test"))
		s.must(s.create(web))
		s.must(s.seal())
		s.must(s.update(web, control.ServiceOptions{Rollback: "previous"}))
	})
}
