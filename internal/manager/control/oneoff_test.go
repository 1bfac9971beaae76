package control

import (
	"slices"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestAOneOffCommandHasTheSettingsButNotTheTrafficOrTheData(t *testing.T) {
	s, ctx := newSwarm(t), t.Context()
	services := s.apis["m1"].Services
	spec := published(webSpec("db"), swarm.PortConfig{TargetPort: 80})
	spec.Labels = map[string]string{labels.KeepData: "true", cluster.LabelStack: "shop"}
	c := spec.TaskTemplate.ContainerSpec
	c.Env, c.Hostname, c.Labels = []string{"A=1", "B=1"}, "db", map[string]string{"traefik.enable": "true"}
	c.Mounts = []mount.Mount{
		{Type: mount.TypeImage, Source: "files", Target: "/config"},
		{Type: mount.TypeVolume, Source: "{{.Service.Name}}-{{.Task.Slot}}", Target: "/data"},
	}
	if _, err := services.Create(ctx, spec, ServiceOptions{RegistryAuth: "login"}); err != nil {
		t.Fatal(err)
	}
	s.propose(t, store.PutVolume(&cluster.LocalVolume{
		Name: "db.1-more", Kept: true, Replica: &cluster.ReplicaMount{Service: "db", Slot: 1, Target: "/more"},
	}))
	for volumes, want := range map[bool][]string{false: {"files"}, true: {"files", "db-1", "db.1-more"}} {
		resp, err := services.Run(ctx, "db", skepapi.RunRequest{Env: []string{"A=2"}, Volumes: volumes})
		if err != nil {
			t.Fatal(err)
		}
		job := s.store.View().Service(resp.ID)
		var sources []string
		for _, m := range cluster.MountsOf(job.Spec) {
			sources = append(sources, m.Source)
		}
		if !slices.Equal(sources, want) || len(resp.Skipped)+len(want) != 3 {
			t.Errorf("mounted %v and skipped %v, want %v", sources, resp.Skipped, want)
		}
		c := job.Spec.TaskTemplate.ContainerSpec
		if job.RegistryAuth != "login" || !slices.Equal(c.Env, []string{"B=1", "A=2"}) {
			t.Errorf("credentials %q, variables %v", job.RegistryAuth, c.Env)
		}
		if len(portsOf(job.Spec))+len(c.Labels) > 0 || c.Hostname != "" || job.Spec.Labels[cluster.LabelStack] != "" {
			t.Errorf("the job can be taken for the service: %+v, %+v", job.Spec, c)
		}
		if _, err := services.Update(ctx, job.ID, job.Version, *job.Spec, ServiceOptions{}); !errdefs.IsInvalidArgument(err) {
			t.Errorf("an update, which would repeat the command: %v", err)
		}
		if err := services.Renew(ctx, job.ID); err != nil || s.store.View().Service(job.ID).HookOf.Renewed.Equal(job.HookOf.Renewed) {
			t.Errorf("not renewed: %v", err)
		}
	}
	if _, err := services.Run(ctx, "db", skepapi.RunRequest{Version: 1}); !errdefs.IsConflict(err) {
		t.Errorf("a version whose rights were not checked: %v", err)
	}
	if err := services.Remove(ctx, "db"); err != nil || len(s.store.View().Services()) > 0 {
		t.Errorf("the jobs outlive their service: %v", err)
	}
}
