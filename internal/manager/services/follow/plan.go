// Package follow updates services whose image has changed in its registry. The leader runs it.
//
// The loop asks registries for the digests of tags, and the plan compares them with the services. A new
// digest is first recorded in the service, so that its age and the updates that were tried survive a change
// of the leader.
package follow

import (
	"cmp"
	"time"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// image is a tag in a registry, as a service reads it.
type image struct {
	ref  string // with a tag, without a digest
	auth string // credentials, in the format of the API's header
	// stack is the sealed stack with whose rights the registry is asked, or "".
	stack string
}

// answer is what a registry has last said about an image.
type answer struct {
	digest string // "" if the request failed
	err    string
	at     time.Time
	every  time.Duration // until the next request; longer after failures
}

// involved reports whether a service follows its image, or still has state from doing so.
func involved(s *cluster.Service) bool {
	spec, _ := s.Written()
	return s.Followed != nil || s.FollowErr != "" || slot.FollowOf(s, spec) != nil
}

// Plan returns the writes that record new images and update services, the images to look up now, each with the
// shortest poll interval of its services, and the time of the next check. It updates one service at a time. services
// are the involved ones in v.
func Plan(now time.Time, v store.View, services []*cluster.Service, answers map[image]answer) (todo reconcile.Todo,
	ask map[image]time.Duration, wakeAt time.Time) {
	if v.Cluster().InDrill() {
		return nil, nil, time.Time{}
	}
	ask = map[image]time.Duration{}
	// busy means that the update of a service to a followed image is under way, so the other services wait. That
	// includes the time in which the new spec is stored and has no update status yet. Each sealed stack has its own turn.
	busy := map[*cluster.Stack]bool{}
	for _, s := range services {
		if s.Followed != nil && s.Followed.Used && !overdue(s, now) &&
			(s.Update == nil && current(s) == s.Followed.Digest && !settled(v, s) || updating(s)) {
			busy[v.SealedStackOf(s)] = true
		}
	}
	for _, s := range services {
		o, img, follows := followed(v, s)
		if !follows {
			if s.Followed != nil || s.FollowErr != "" {
				c := *s
				c.Followed, c.FollowErr = nil, ""
				todo.Add(store.Services.Update(&c))
			}
			continue
		}
		a, known := answers[img]
		// Ask if there is no answer, if it has expired, or if a push was announced after it. A push time in the future is
		// from a wrong clock.
		if !known || !now.Before(a.at.Add(a.every)) || a.at.Before(s.ImagePushed) && !s.ImagePushed.After(now) {
			if every, has := ask[img]; !has || o.Every < every {
				ask[img] = o.Every
			}
		} else {
			wakeAt = reconcile.Sooner(wakeAt, a.at.Add(a.every))
		}
		if c := withFailures(v, s, img.ref, a); c != nil {
			todo.Add(store.Services.Update(c)) // this write starts another pass
			continue
		}
		if a.digest == "" {
			continue
		}
		f := s.Followed
		if f == nil && current(s) == a.digest {
			continue
		}
		// The answer may be older than the last deploy: ask again before it is used.
		outdated := current(s) != a.digest && a.at.Before(s.UpdatedAt) && !s.UpdatedAt.After(now)
		if outdated && (f == nil || f.Digest != a.digest) {
			ask[img] = min(o.Every, cmp.Or(ask[img], o.Every))
			continue
		}
		if f == nil || f.Digest != a.digest {
			todo.Add(admitted(v, s, a.digest, record(s, a.digest, now))...)
			continue
		}
		// Each digest is tried only once (Used), and no update starts while another is under way.
		if f.Used || current(s) == a.digest || busy[v.SealedStackOf(s)] || updating(s) {
			continue
		}
		if wait := max(o.Age-now.Sub(f.Since), o.Window.Wait(now)); wait > 0 {
			wakeAt = reconcile.Sooner(wakeAt, now.Add(wait))
			continue
		}
		if outdated {
			ask[img] = min(o.Every, cmp.Or(ask[img], o.Every))
			continue
		}
		todo.Add(admitted(v, s, a.digest, update(v, s, img.ref+"@"+a.digest, now))...)
		busy[v.SealedStackOf(s)] = true
	}
	return todo, ask, wakeAt
}

// followed returns the settings and the image of a service, and whether skep follows its image. It does not for a job
// without a schedule, because an update would run it, unless its labels ask for that (Jobs). Nor does it if the labels
// are those of another updater (Program) that runs in the swarm.
func followed(v store.View, s *cluster.Service) (o *labels.Following, img image, follows bool) {
	spec, auth := s.Written()
	c := spec.TaskTemplate.ContainerSpec
	if o = slot.FollowOf(s, spec); o == nil || c == nil || s.HookOf != nil || cluster.Job(spec) && slot.ScheduleIn(spec) == nil && !o.Jobs {
		return nil, img, false
	}
	if o.Program != "" && slot.Running(v.Services(), o.Program) != nil {
		return nil, img, false
	}
	img = image{ref: Tag(c.Image), auth: auth}
	if stack := v.SealedStackOf(s); stack != nil {
		img.stack = stack.Name
	}
	return o, img, img.ref != ""
}

// admitted returns a write of a service, together with the one that lets its sealed stack run a digest.
func admitted(v store.View, s *cluster.Service, digest string, write store.Change) []store.Change {
	if stack := v.SealedStackOf(s); stack != nil {
		return append(seal.AddImage(v, stack, digest), write)
	}
	return []store.Change{write}
}

// Tag returns an image reference without its digest, or "" if it has no tag but a digest.
func Tag(ref string) string {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return ""
	}
	_, tagged := named.(reference.Tagged)
	_, digested := named.(reference.Digested)
	if digested && !tagged {
		return ""
	}
	named = reference.TagNameOnly(named)
	tag, ok := named.(reference.Tagged)
	if !ok {
		return ""
	}
	tagRef, err := reference.WithTag(reference.TrimNamed(named), tag.Tag())
	if err != nil {
		return ""
	}
	return reference.FamiliarString(tagRef)
}

// current returns the digest in the spec of a service that was written last, or "".
func current(s *cluster.Service) string {
	spec, _ := s.Written()
	return slot.DigestOf(spec)
}

// updating reports whether an update or one of its commands is in progress.
func updating(s *cluster.Service) bool {
	h := s.Hook
	return s.Updating() || h != nil && h.Failure == "" && (h.Before() || h.Job != "")
}

// maxTurn is how long the update of one service holds up those of others. It may never end, for example without a node.
const maxTurn = 15 * time.Minute

// overdue reports whether the update of a service, or the command before it, began more than maxTurn ago.
func overdue(s *cluster.Service, now time.Time) bool {
	if s.Hook.Before() {
		return now.Sub(s.Hook.Since) > maxTurn
	}
	return s.Update != nil && s.Update.StartedAt != nil && now.Sub(*s.Update.StartedAt) > maxTurn
}

// settled reports whether no wanted task of a service has an earlier spec.
func settled(v store.View, s *cluster.Service) bool {
	return cluster.Job(s.Spec) || slot.NewOutdated(s, v).UpToDate(v.TasksOf(s.ID))
}

// record returns the write that stores the new digest of a service's tag. If the spec has no digest, Base keeps the
// last one that worked, for a rollback.
func record(s *cluster.Service, digest string, now time.Time) store.Change {
	f := &cluster.Followed{Digest: digest, Since: now.UTC()}
	switch old := s.Followed; {
	case current(s) != "":
		f.Used = current(s) == digest
	case old == nil: // the image of the tasks is unknown: start with this one
		f.Used = true
	case old.Used && old.Failure == "":
		f.Base = old.Digest
	default:
		f.Base = old.Base
	}
	c := *s
	c.Followed = f
	return store.Services.Update(&c)
}

// update writes a spec with another image, as `service update --image` does.
func update(v store.View, s *cluster.Service, ref string, now time.Time) store.Change {
	latestSpec, auth := s.Written()
	c, spec, container, f := *s, *slot.WithScale(latestSpec, s.Spec), *latestSpec.TaskTemplate.ContainerSpec, *s.Followed
	container.Image, f.Used = ref, true
	spec.TaskTemplate.ContainerSpec, c.Followed = &container, &f
	slot.Update(&c, &spec, auth, now)
	slot.KeepRollbackTarget(&c, s, v, now)
	if slot.ScheduleIn(&spec) == nil {
		c.Run(now)
	}
	return store.Services.Update(&c)
}
