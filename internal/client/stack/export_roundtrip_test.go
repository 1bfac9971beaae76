package stack

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
)

// awkward are texts that YAML or the replacement of variables could change.
var awkward = []string{
	"plain", "$", "$$", "$HOME", "${A:-b}", "${", "yes", "No", "on", "y", "null", "~", "true", "1", "010", "0x1f", "1e3",
	"1_000", ".inf", "22:22", "2001-01-01", "<<", "=", "a=b", "a:", ": ", " #", "- ", "*a", "&a", "!reset",
	"%", "@", "`", "|", ">", "{{.Node.ID}}", "[", ",",
	"'", `"`, `\`, " ", "\t", "\n", "\n\n", "\r\n", "---", "...", "\x1b[0m", "\u0085", "\u2028", "\ufeff", "é😀", "x-a",
}

// specMaker makes random specs of the stack app, as a deploy would send them.
type specMaker struct{ *rand.Rand }

func oneOf[T any](r specMaker, all ...T) T { return all[r.IntN(len(all))] }

// maybe returns a value or zero.
func maybe[T any](r specMaker, value T) (zero T) { return oneOf(r, zero, value) }

// some returns a part of a list, in its order.
func some[T any](r specMaker, all ...T) []T {
	return slices.DeleteFunc(all, func(T) bool { return r.IntN(2) == 0 })
}

func (r specMaker) text() (s string) {
	for range r.IntN(4) {
		s += oneOf(r, awkward...)
	}
	return s
}

func (r specMaker) texts() []string { return some(r, r.text(), r.text(), r.text()) }

func (r specMaker) duration() time.Duration {
	return oneOf(r, 0, 500*time.Microsecond, 1500*time.Millisecond, 5*time.Second, 90*time.Minute)
}

func (r specMaker) pairs() map[string]string {
	all := map[string]string{}
	for range r.IntN(4) {
		all[oneOf(r, "a", "b.c", "on", "1", "null", "x-a", "$A", "a b", "<<", "#")] = r.text()
	}
	return all
}

func (r specMaker) labels() map[string]string {
	all := r.pairs()
	all[compose.LabelStack] = "app"
	return all
}

func (r specMaker) update() *swarm.UpdateConfig {
	return maybe(r, &swarm.UpdateConfig{
		Parallelism: r.Uint64N(3), Delay: r.duration(), Monitor: r.duration(), MaxFailureRatio: oneOf[float32](r, 0, 0.1, 1),
		FailureAction: maybe(r, swarm.UpdateFailureActionContinue), Order: maybe(r, swarm.UpdateOrderStartFirst),
	})
}

func (r specMaker) file(name string) *swarm.SecretReferenceFileTarget {
	return &swarm.SecretReferenceFileTarget{Name: name, UID: oneOf(r, "0", "33"), GID: oneOf(r, "0", "010"),
		Mode: oneOf[os.FileMode](r, 0, 0o400, 0o444)}
}

func (r specMaker) container() *swarm.ContainerSpec {
	c := &swarm.ContainerSpec{
		Image: pinnedImage, Labels: r.labels(), Command: r.texts(), Args: r.texts(), Hostname: r.text(),
		Dir: r.text(), User: r.text(), Init: maybe(r, new(maybe(r, true))), StopSignal: oneOf(r, "", "SIGINT", "9"),
		TTY:       maybe(r, true),
		OpenStdin: maybe(r, true), ReadOnly: maybe(r, true), StopGracePeriod: maybe(r, new(r.duration())), Sysctls: r.pairs(),
		Hosts: some(r, "192.0.2.1 b", "192.0.2.2 a", "::1 six"), CapabilityAdd: some(r, "CAP_CHOWN", "CAP_NET_ADMIN"),
		CapabilityDrop: some(r, "CAP_KILL"),
		Ulimits:        some(r, &container.Ulimit{Name: "core"}, &container.Ulimit{Name: "nofile", Soft: 5, Hard: -1}),
		DNSConfig: maybe(r, &swarm.DNSConfig{
			Nameservers: append(some(r, netip.MustParseAddr("192.0.2.9")), netip.IPv6Loopback()),
			Search:      some(r, "no", "a.example"),
		}),
		Healthcheck: maybe(r, &container.HealthConfig{
			Test:     oneOf(r, []string{"NONE"}, []string{"CMD-SHELL", r.text()}, []string{"CMD", r.text(), r.text()}),
			Interval: r.duration(), Timeout: r.duration(), StartPeriod: r.duration(), Retries: r.IntN(3),
		}),
		Secrets: some(r, &swarm.SecretReference{SecretName: "app_k", File: r.file("k")},
			&swarm.SecretReference{SecretName: "k", File: r.file("/k")}),
		Configs: some(r, &swarm.ConfigReference{ConfigName: "x-c", File: (*swarm.ConfigReferenceFileTarget)(r.file("/etc/c"))}),
		Mounts: some(r,
			mount.Mount{Type: "volume", Source: "app_data", Target: "/data", ReadOnly: maybe(r, true),
				VolumeOptions: &mount.VolumeOptions{
					NoCopy: maybe(r, true), Labels: r.labels(), DriverConfig: maybe(r,
						&mount.Driver{Name: "nfs", Options: map[string]string{"o": r.text()}}),
				}},
			mount.Mount{Type: "volume", Source: oneOf(r, "data", "d", "app_v{{.Task.Slot}}"), Target: "/other",
				VolumeOptions: &mount.VolumeOptions{}},
			mount.Mount{Type: "volume", Target: "/anonymous"},
			mount.Mount{Type: "bind", Source: "/a $b", Target: "/b:c",
				BindOptions: maybe(r, &mount.BindOptions{Propagation: "rslave"})},
			mount.Mount{Type: "tmpfs", Target: "/tmp", TmpfsOptions: maybe(r, &mount.TmpfsOptions{SizeBytes: 1000})},
		),
	}
	for name, value := range r.pairs() {
		c.Env = append(c.Env, name+"="+value)
	}
	slices.Sort(c.Env)
	return c
}

// spec returns a spec that Docker can deploy from a file.
func (r specMaker) spec(name string) swarm.ServiceSpec {
	n, cpus, memory := r.Uint64N(4), 1e6*(1+r.Int64N(64000)), oneOf[int64](r, 64<<20, 1<<30, 123456789)
	s := swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: "app_" + name, Labels: r.labels()},
		Mode: oneOf(r, swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &n}},
			swarm.ServiceMode{Global: &swarm.GlobalService{}},
			swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: &n, TotalCompletions: &n}},
			swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}),
		EndpointSpec: &swarm.EndpointSpec{Mode: oneOf(r, swarm.ResolutionModeVIP, swarm.ResolutionModeDNSRR), Ports: some(r,
			swarm.PortConfig{Protocol: network.TCP, TargetPort: 80, PublishMode: "ingress"},
			swarm.PortConfig{Protocol: network.TCP, TargetPort: 22, PublishedPort: 22, PublishMode: "ingress"},
			swarm.PortConfig{Protocol: network.UDP, TargetPort: 22, PublishedPort: 22, PublishMode: "ingress"},
			swarm.PortConfig{Protocol: network.SCTP, TargetPort: 80, PublishedPort: 8080, PublishMode: "host"},
		)},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: r.container(), LogDriver: maybe(r, &swarm.Driver{Name: "local",
				Options: map[string]string{"tag": r.text()}}),
			RestartPolicy: maybe(r, &swarm.RestartPolicy{
				Condition:   oneOf[swarm.RestartPolicyCondition](r, "none", "any"),
				MaxAttempts: maybe(r, &n), Delay: maybe(r, new(r.duration())), Window: maybe(r, new(r.duration())),
			}),
			Resources: &swarm.ResourceRequirements{
				Limits: maybe(r, &swarm.Limit{NanoCPUs: cpus, MemoryBytes: maybe(r, memory), Pids: r.Int64N(2)}),
				Reservations: maybe(r, &swarm.Resources{NanoCPUs: maybe(r, cpus), MemoryBytes: memory, GenericResources: some(r,
					swarm.GenericResource{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "gpu", Value: 2}})}),
			},
			Placement: &swarm.Placement{Constraints: r.texts(), MaxReplicas: r.Uint64N(2), Preferences: some(r,
				swarm.PlacementPreference{Spread: &swarm.SpreadOver{SpreadDescriptor: "node.labels.zone"}})},
		},
	}
	for _, target := range append(some(r, "app_default", "app_host", "front"), "x-net") {
		aliases := append(some(r, "no", name), name)
		s.TaskTemplate.Networks = append(s.TaskTemplate.Networks, swarm.NetworkAttachmentConfig{Target: target, Aliases: aliases})
	}
	if s.Labels[compose.LabelImage] = s.TaskTemplate.ContainerSpec.Image; !compose.Job(&s) {
		s.UpdateConfig, s.RollbackConfig = r.update(), r.update()
	}
	return s
}

// extend adds what only skep can deploy from a file.
func (r specMaker) extend(s *swarm.ServiceSpec) {
	t, c := &s.TaskTemplate, s.TaskTemplate.ContainerSpec
	c.Groups, c.OomScoreAdj = some(r, "44", "video"), r.Int64N(3)-1
	c.DNSConfig = &swarm.DNSConfig{Options: []string{"ndots:2"}}
	c.Healthcheck = &container.HealthConfig{StartInterval: time.Second}
	c.Privileges = &swarm.Privileges{
		NoNewPrivileges: true, SELinuxContext: maybe(r, &swarm.SELinuxContext{Disable: maybe(r, true), Level: "s0:c1"}),
		AppArmor: maybe(r, &swarm.AppArmorOpts{Mode: oneOf(r, swarm.AppArmorModeDefault, swarm.AppArmorModeDisabled)}),
		Seccomp: oneOf(r, nil, &swarm.SeccompOpts{Mode: "default"}, &swarm.SeccompOpts{Mode: "unconfined"},
			&swarm.SeccompOpts{Mode: "custom", Profile: []byte("{\n\t\"a\": \"$b=c\"\n}\n")}),
	}
	c.Mounts = append(c.Mounts, some(r,
		mount.Mount{Type: "volume", Target: "/sub", VolumeOptions: &mount.VolumeOptions{Subpath: "a", NoCopy: true,
			Labels: r.pairs()}},
		mount.Mount{Type: "tmpfs", Target: "/mode", TmpfsOptions: &mount.TmpfsOptions{Mode: 0o1777}},
		mount.Mount{Type: "tmpfs", Target: "/exec", ReadOnly: maybe(r, true), TmpfsOptions: &mount.TmpfsOptions{
			SizeBytes: maybe(r, int64(1<<20)), Mode: maybe(r, os.FileMode(0o700)), Options: [][]string{{"exec"}},
		}},
	)...)
	t.Resources.Limits, t.Resources.SwapBytes = &swarm.Limit{MemoryBytes: 1 << 30}, new(oneOf[int64](r, -1, 0, 1<<20))
	t.Networks[0].Aliases, t.Networks[0].DriverOpts = some(r, "other"), maybe(r, map[string]string{"a": r.text()})
}

// A spec is the same after the way through a file, with our reader and with Docker's.
func TestExportedSpecsAreReadAsTheyWere(t *testing.T) {
	same := []cmp.Option{cmpopts.EquateEmpty(), cmpopts.EquateComparable(netip.Addr{})}
	for seed := range uint64(4) {
		r, extended := specMaker{rand.New(rand.NewPCG(seed, 1))}, seed%2 == 1
		var specs []swarm.ServiceSpec
		for i := range 25 {
			if specs = append(specs, r.spec(fmt.Sprint(10+i))); extended {
				r.extend(&specs[i])
			}
		}
		text, _ := exported(t, exportOf(specs...))
		file := filepath.Join(t.TempDir(), "app.yml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		dockers, err := dockersSpecs(t, filepath.Dir(file), nil, file)
		if err != nil {
			t.Fatalf("seed %d: docker refuses the file: %v", seed, err)
		}
		ours := stackOf(t, text).Services
		if len(ours) != len(specs) {
			t.Fatalf("seed %d: %d of %d services were read", seed, len(ours), len(specs))
		}
		for i, s := range ours {
			if diff := cmp.Diff(specs[i], s.Spec, same...); diff != "" {
				t.Fatalf("seed %d: skep reads %s differently (-was +is):\n%s", seed, s.Name, diff)
			}
			if extended {
				continue
			}
			theirs := dockers[s.Name]
			c := theirs.TaskTemplate.ContainerSpec
			c.Privileges = nil // it is empty
			for _, ref := range c.Secrets {
				ref.SecretID = ""
			}
			for _, ref := range c.Configs {
				ref.ConfigID = ""
			}
			if theirs.EndpointSpec.Mode == "" {
				theirs.EndpointSpec.Mode = swarm.ResolutionModeVIP
			}
			if diff := cmp.Diff(specs[i], theirs, same...); diff != "" {
				t.Fatalf("seed %d: docker reads %s differently (-was +is):\n%s", seed, s.Name, diff)
			}
		}
	}
}
