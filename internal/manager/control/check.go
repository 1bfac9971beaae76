package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Proposals checks changes of several objects before a client makes them.
type Proposals struct {
	calls *calls.Table
	store *store.Store
	rules *Rules // those of Services
}

// Check returns the error that the changes in p would cause. It changes nothing.
func (a *Proposals) Check(ctx context.Context, p skepapi.Proposal) error {
	_, err := calls.Ask(ctx, a.calls, "check", p, a.check)
	return err
}

// MissingVolumes returns the named volumes of the proposed services that no node has reported.
func (a *Proposals) MissingVolumes(p skepapi.Proposal) (missing []string) {
	v := a.store.View()
	for _, s := range p.Services {
		for _, m := range cluster.NamedVolumes(&s.Spec) {
			if cluster.ValidVolumeName(m.Source) && v.LocalVolume(m.Source) == nil { // a name with a template is not valid
				missing = append(missing, m.Source)
			}
		}
	}
	slices.Sort(missing)
	return slices.Compact(missing)
}

// CheckAfter is Check on this manager, for the state after a change.
func (a *Proposals) CheckAfter(first store.Change, p skepapi.Proposal) error {
	fork := a.store.Fork()
	if err := fork.Apply(fork.View().Index()+1, store.Entry{Changes: []store.Change{first}}); err != nil {
		return err
	}

	_, err := a.checkOn(fork, p)

	return err
}

func (a *Proposals) check(_ context.Context, p skepapi.Proposal) (none, error) {
	return a.checkOn(a.store.Fork(), p)
}

// checkOn applies the changes to a copy of the state.
func (a *Proposals) checkOn(fork *store.Store, p skepapi.Proposal) (none, error) {
	trial := New(fork, trialRaft{fork}, nil, slog.New(slog.DiscardHandler))
	trial.Services.Rules = *a.rules
	// Nothing runs on the copy, so waits must end at once.
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for _, id := range p.Removed {
		if _, err := trial.Services.remove(ctx, refReq{id}); err != nil && !errdefs.IsNotFound(err) {
			return none{}, fmt.Errorf("service %s: %w", id, err)
		}
	}
	for _, n := range p.Networks {
		if _, err := trial.Networks.create(ctx, n); err != nil {
			return none{}, fmt.Errorf("network %s: %w", n.Name, err)
		}
	}
	for _, s := range p.Secrets {
		if _, err := trial.Secrets.create(ctx, s); err != nil {
			return none{}, fmt.Errorf("secret %s: %w", s.Name, err)
		}
	}
	for _, c := range p.Configs {
		if _, err := trial.Configs.create(ctx, c); err != nil {
			return none{}, fmt.Errorf("config %s: %w", c.Name, err)
		}
	}
	var refusals []error
	for _, s := range p.Services {
		if err := trial.Services.check(ctx, s, ServiceOptions{Handover: p.Handover}); err != nil {
			refusals = append(refusals, fmt.Errorf("service %s: %w", s.Spec.Name, err))
		}
	}
	if p.Handover && refusals == nil {
		return none{}, checkHandedOver(fork.View(), p.Services)
	}
	return none{}, errors.Join(refusals...)
}

// check creates or updates a service of a proposal.
func (a *Services) check(ctx context.Context, s skepapi.ProposedService, opts ServiceOptions) error {
	v := a.store.View()
	s.Spec.TaskTemplate.ContainerSpec = resolveNames(v, s.Spec.TaskTemplate.ContainerSpec)
	if slices.ContainsFunc(s.Spec.TaskTemplate.Networks, func(at swarm.NetworkAttachmentConfig) bool {
		n, err := findNetwork(v, at.Target)
		return err == nil && !n.Subnet.IsValid()
	}) { // the network gets its subnet only when it is created, so the address cannot be checked
		s.Spec.Labels = maps.Clone(s.Spec.Labels)
		delete(s.Spec.Labels, labels.IP)
	}
	if s.ID == "" {
		_, err := a.create(ctx, createService{Spec: s.Spec, Opts: opts})
		return err
	}
	current, err := findService(v, s.ID)
	if err != nil {
		return err
	}
	_, err = a.update(ctx, updateService{Ref: s.ID, Version: current.Version, Spec: s.Spec, Opts: opts})
	return err
}

// resolveNames adds the ids of secrets and configs that a container refers to by name.
func resolveNames(v store.View, c *swarm.ContainerSpec) *swarm.ContainerSpec {
	if c == nil {
		return nil
	}
	out := *c
	out.Secrets, out.Configs = slices.Clone(c.Secrets), slices.Clone(c.Configs)
	for i, r := range out.Secrets {
		if r == nil || r.SecretID != "" {
			continue
		}
		if s := store.Secrets.Named(v, r.SecretName); s != nil {
			out.Secrets[i] = &swarm.SecretReference{File: r.File, SecretName: r.SecretName, SecretID: s.ID}
		}
	}
	for i, r := range out.Configs {
		if r == nil || r.ConfigID != "" {
			continue
		}
		if s := store.Configs.Named(v, r.ConfigName); s != nil {
			out.Configs[i] = &swarm.ConfigReference{File: r.File, Runtime: r.Runtime, ConfigName: r.ConfigName, ConfigID: s.ID}
		}
	}
	return &out
}

// trialRaft is a Raft group without other managers. It applies proposals directly.
type trialRaft struct{ *store.Store }

func (trialRaft) IsLeader() bool                            { return true }
func (trialRaft) VerifyLeader(context.Context) error        { return nil }
func (trialRaft) Complete() error                           { return nil }
func (trialRaft) Members() []raftlog.Member                 { return nil }
func (trialRaft) CheckRemove(context.Context, string) error { return nil }

func (s trialRaft) OnDisk() (store.Frozen, error) { return s.Freeze(), nil }

func (s trialRaft) Propose(_ context.Context, changes ...store.Change) error {
	if err := seal.CheckProposed(s.Store, changes); err != nil {
		return err
	}
	return s.Apply(s.View().Index()+1, store.Entry{Changes: changes})
}
