package durability

import (
	"bytes"
	"context"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/node/volume/dataserver"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// This file has the wiring that packages daemon and membership do for a real host.

func withVolumes(volumes *volume.Store, c agent.Config) agent.Config {
	c.LocalVolumes = volume.Keeper{Store: volumes}
	return c
}

func withMounts(c agent.Container, mounts []container.MountPoint) agent.Container {
	c.Mounts = mounts
	return c
}

func imageWithVolume() agent.Image { return agent.Image{Volumes: map[string]struct{}{imageVolume: {}}} }

func reporter(send func(context.Context, nodeapi.VolumeReport) error) dataserver.Report { return send }

func removeAnonymous(volumes *volume.Store, name string) {
	_ = volumes.RemoveAnonymous(context.Background(), name) // another container may have it
}

func withoutFloor(t *cluster.BackupTarget) *cluster.BackupTarget {
	t.MinKeep = labels.Retention{}
	return t
}

func renameRequest(name string) skepapi.MoveRequest { return skepapi.MoveRequest{Name: name} }

// recoverState returns the state from which `swarm restore --target` starts a swarm, and its plan.
func (w *world) recoverState(drill bool) (st *store.Store, plan skepapi.RecoveryPlan, err error) {
	ctx := context.Background()
	lost, err := volumes.FindSwarm(ctx, w.bucket.runner(nil), skepapi.RecoveryRequest{TargetAccess: targetAccess, Passphrase: passphrase, ReadOnly: drill})
	if err != nil {
		return nil, plan, err
	}
	var state bytes.Buffer
	st = store.New()
	w.must(lost.Write(ctx, &state))
	w.must(st.Restore(&state))
	if plan, err = lost.Prepare(ctx, st); err != nil {
		return nil, plan, err
	}
	v := st.View()
	c := *v.Cluster()
	changes := control.ForgetNodes(v, &c, time.Now())
	return st, plan, st.Apply(v.Index()+1, store.Entry{At: time.Now(), Changes: append(changes, store.PutCluster(&c))})
}
