package control

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestAPushReachesServicesWithTheLabelsOfOtherUpdaters(t *testing.T) {
	a := newSwarm(t).apis["m1"]
	for name, set := range map[string]map[string]string{"own": {labels.Follow: "1h"}, "shepherd": {"shepherd.enable": "true"}, "none": nil} {
		spec := webSpec(name)
		spec.Labels, spec.TaskTemplate.ContainerSpec.Image = set, "localhost:5999/app:1"
		if _, err := a.Services.Create(t.Context(), spec, ServiceOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	got, err := a.Services.ImagePushed(t.Context(), "localhost:5999/app", nil)
	if slices.Sort(got); err != nil || !slices.Equal(got, []string{"own", "shepherd"}) {
		t.Errorf("got %v, %v", got, err)
	}
	got, err = a.Services.ImagePushed(t.Context(), "localhost:5999/app", &cluster.ClientRights{Labels: []string{"shepherd.enable=true"}})
	if err != nil || !slices.Equal(got, []string{"shepherd"}) {
		t.Errorf("a limited client reaches %v, %v", got, err)
	}
}

func TestAnInvalidImageIsNotFollowed(t *testing.T) {
	spec := webSpec("web")
	spec.Labels, spec.TaskTemplate.ContainerSpec.Image = map[string]string{labels.Follow: "1h"}, "a@b/c"
	if _, err := newSwarm(t).apis["m1"].Services.Create(t.Context(), spec, ServiceOptions{}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("got %v, want an invalid argument", err)
	}
}

func TestTheStatusOfARollbackNamesTheFollowedImage(t *testing.T) {
	s := newSwarm(t)
	spec := webSpec("web")
	s.propose(t, store.Services.Create(&cluster.Service{
		ID: "web", Spec: &spec, Update: &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted, Message: "rollback completed"},
		Followed: &cluster.Followed{Digest: "sha256:2", Used: true, Failure: "app:1@sha256:2 has failed: exit 3"},
	}))
	got, err := s.apis["m1"].Services.Get(t.Context(), "web", false)
	if err != nil || !strings.HasSuffix(got.UpdateStatus.Message, "app:1@sha256:2 has failed: exit 3") {
		t.Errorf("got %+v, %v", got.UpdateStatus, err)
	}
}
