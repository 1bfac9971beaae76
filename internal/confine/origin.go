package confine

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Origin says who has written a new container. The engine checks against it what only the node knows: the image's
// labels, and the volumes and networks that names lead to. The zero Origin allows everything.
type Origin struct {
	Author *cluster.Author   // nil for a client with all rights; its templates are expanded
	Labels map[string]string // of the container and, for a task, of its service
	Task   bool
	// Networks has the ids of the networks that were checked, by their names and by the references in the request.
	Networks map[string]string
	// Payloads are the secrets and configs that other limited clients than the author have written.
	Payloads []Payload
	// Sealing applies to all mounts, whoever has added them.
	Sealing Sealing
}

// Payload is a secret or config of a limited client. A service with more rights must not use it, since it may be a program.
type Payload struct {
	Name   string // with its kind
	Author *cluster.Author
}

// Refusal returns the error for a service with more rights.
func (p Payload) Refusal() error {
	return errs.Deniedf("the %s was written by %s, who has fewer rights than this service: give the service a new one, or have "+
		"an admin accept it with the label %s=%s on the service, in a stack file under deploy.labels",
		p.Name, printable(p.Author.Name), labels.Author, cluster.AuthorAdmin)
}

// ImageLabels returns the labels that a container gets from its image. An image of a limited client cannot make its
// container look like a task, or like a part of another stack.
func (o Origin) ImageLabels(all map[string]string) map[string]string {
	if all = o.Sealing.ImageLabels(all); o.Author == nil {
		return all
	}
	return withoutIdentity(all, o.Author.Scoped())
}

// withoutIdentity returns labels without those of a task and, if ofStack is set, without that of a stack.
func withoutIdentity(all map[string]string, ofStack bool) map[string]string {
	all = maps.Clone(all)
	maps.DeleteFunc(all, func(key, _ string) bool {
		return strings.HasPrefix(key, swarmPrefix) || key == cluster.LabelStack && ofStack
	})
	return all
}

// AnonymousVolume is the label of a volume whose name was generated, not chosen by a user.
const AnonymousVolume = "com.docker.volume.anonymous"

// VolumeLabels returns the labels for a volume that is created for the container, so that it belongs to the same part of
// the swarm. A volume that another client has given to the service (Author.Volumes) does not become the author's.
func (o Origin) VolumeLabels(name string, specLabels map[string]string) map[string]string {
	if o.Author == nil {
		return specLabels
	}
	all := map[string]string{}
	maps.Copy(all, specLabels)
	// The client may not set AnonymousVolume; the engine does if the volume has no name.
	if delete(all, AnonymousVolume); !o.Author.Scoped() {
		return all
	}
	delete(all, cluster.LabelStack)
	delete(all, labels.Author)
	if slices.Contains(o.Author.Volumes, name) {
		for key := range o.Author.Selected(all) {
			delete(all, key)
		}
	} else if own := o.Author.Selected(o.Labels); own != nil {
		maps.Copy(all, own)
		if stack := o.Labels[cluster.LabelStack]; stack != "" {
			all[cluster.LabelStack] = stack
		}
		all[labels.Author] = (&cluster.Author{Name: o.Author.Name, ClientRights: o.Author.ClientRights}).Label()
	}
	return all
}

// OfMount returns the origins that the mount at a target is checked against, that of its writer first. There are none if an
// admin has added it.
func (o Origin) OfMount(target string) []Origin {
	if o.Author == nil {
		return []Origin{o}
	}
	at := func(t string) bool { return path.Clean(t) == path.Clean(target) }
	if slices.ContainsFunc(o.Author.Added, at) {
		return nil
	}
	for _, e := range o.Author.Earlier {
		if slices.ContainsFunc(e.Parts, at) {
			return []Origin{{Author: &e.Author, Labels: o.Labels, Task: o.Task}, o}
		}
	}
	return []Origin{o}
}

// CheckVolume returns an error if the container may not mount a volume. If shared is set, the volume's owner is not
// checked, as for a volume of another container which the author may enter.
func (o Origin) CheckVolume(v *volume.Volume, shared bool) error {
	a := o.Author
	if a != nil {
		err := Volume(v, &a.ClientRights).Refuse(a.Name, a.Role)
		if err != nil && o.Task { // the spec has the rights that its author had when it was written
			err = fmt.Errorf("%w. Then %s runs: skep service update --force", err, printable(a.Name))
		}
		if err != nil {
			return err
		}
	}
	// The writer of each secret or config must be allowed to mount the volume too, since the content may be a program.
	for _, p := range o.Payloads {
		if len(Volume(v, &p.Author.ClientRights)) > 0 {
			return p.Refusal()
		}
	}
	if shared {
		return nil
	}
	// Only a standalone container of a client of the whole swarm may mount a squatter's volume.
	if squatter := cluster.Squatter(v.Name, v.Labels, o.Labels); squatter != nil && (o.Task || a.Scoped()) {
		return errs.Deniedf("the volume %s on this node was created by %s, who is limited to another part of the swarm and "+
			"could read it: choose another name", v.Name, printable(squatter.Name))
	}
	if a.Scoped() && !slices.Contains(a.Volumes, v.Name) && !OwnsVolume(&a.ClientRights, v) {
		return ForeignVolume(a.Name, v.Name)
	}
	return nil
}

// Borrows reports whether a volume belongs to another part of the swarm than the container of a limited client. For a
// task whose author is not limited to a part of the swarm, that means a volume of another stack.
func (o Origin) Borrows(v *volume.Volume) bool {
	if o.Author.Scoped() {
		return !OwnsVolume(&o.Author.ClientRights, v)
	}
	stack := v.Labels[cluster.LabelStack]
	return o.Task && o.Author != nil && stack != "" && stack != o.Labels[cluster.LabelStack]
}

// MayBeLent is like Borrows, but includes the containers that an admin has written for a stack, whose clients can enter them.
func (o Origin) MayBeLent(v *volume.Volume, container map[string]string) bool {
	stack := cmp.Or(o.Labels[cluster.LabelStack], container[cluster.LabelStack])
	return o.Borrows(v) || stack != "" && stack != v.Labels[cluster.LabelStack]
}

// OwnsVolume is SeesVolume for a node, which does not know the stacks of others.
func OwnsVolume(r *cluster.ClientRights, v *volume.Volume) bool {
	return SeesVolume(r, v.Name, v.Labels, nil, func() []string { return nil })
}

// ForeignVolume returns the error for a volume that is not a client's.
func ForeignVolume(client, name string) error {
	return errs.Deniedf("%s may not use the volume %s, which belongs to another part of the swarm. An admin can add it to "+
		"a service: skep service update --mount-add", printable(client), printable(name))
}

// LimitsLog reports whether the logger must not connect to the host, whatever a name resolves to. That is so if an author
// below admin has set the address of a collector, unless a client with more rights has set the log options. own are the
// log options of the request, without the daemon's defaults.
func (o Origin) LimitsLog(own map[string]string) bool {
	return o.Author.Limited() && !o.Author.Log && own["syslog-address"]+own["gelf-address"]+own["fluentd-address"] != ""
}

// SameRegistry reports whether two images are of one registry, so that the credentials for one may be sent for the other.
func SameRegistry(a, b string) bool {
	x, errA := reference.ParseNormalizedNamed(a)
	y, errB := reference.ParseNormalizedNamed(b)
	return a == b || errA == nil && errB == nil && reference.Domain(x) == reference.Domain(y)
}

// SealOfVolume returns the sealed stack that owns a volume by its name or else, as for an anonymous one, by its label.
// It returns "" if none does.
func SealOfVolume(seals cluster.Seals, name string, volumeLabels map[string]string) string {
	owner := cmp.Or(seals.OwnerOf(name), volumeLabels[cluster.LabelStack])
	if seals[owner] == nil {
		return ""
	}
	return owner
}

// SeesVolume reports whether a volume is in a client's part of the swarm. r is nil for a client with all rights, and
// stacks returns those of the swarm.
func SeesVolume(r *cluster.ClientRights, name string, volumeLabels map[string]string, seals cluster.Seals, stacks func() []string) bool {
	if r == nil || !r.Scoped() {
		return true
	}
	if sealedStack := SealOfVolume(seals, name, volumeLabels); sealedStack != "" { // no label gives it to another client
		return slices.Contains(r.Stacks, sealedStack)
	}
	hasOwnerLabel := volumeLabels[cluster.LabelStack] != "" || cluster.AuthorOf(volumeLabels) != nil
	return r.Owns(volumeLabels) || !hasOwnerLabel && ownsName(r, name, stacks)
}

// ownsName reports whether the longest stack with which a name begins is one of the client's. It calls stacks only if the
// name is ambiguous.
func ownsName(r *cluster.ClientRights, name string, stacks func() []string) bool {
	if cluster.StackOf(name, r.Stacks...) == "" {
		return false
	}
	return r.OwnsUnambiguousName(name) || slices.Contains(r.Stacks, cluster.StackOf(name, slices.Concat(r.Stacks, stacks())...))
}

// MayHandle reports whether a client may move, restore or remove a volume. The parameters are those of SeesVolume.
func MayHandle(r *cluster.ClientRights, name string, volumeLabels map[string]string, seals cluster.Seals, stacks func() []string) bool {
	return r == nil || SeesVolume(r, name, volumeLabels, seals, stacks) && (r.Role == cluster.RoleAdmin || len(Reserved("volume", name)) == 0)
}

// CheckFiles returns an error if the labels of an image say that it has the shipped files of a stack that is not the
// author's. The image's name says nothing, since an id or a digest finds it under any name.
func (o Origin) CheckFiles(imageLabels map[string]string) error {
	stack := imageLabels[cluster.LabelFilesOf]
	if stack == "" || !o.Author.Scoped() || slices.Contains(o.Author.Spaces(o.Labels), stack) {
		return nil
	}
	return ForeignFiles(o.Author.Name, stack)
}

// ForeignFiles returns the error for the shipped files of a stack that is not a client's.
func ForeignFiles(client, stack string) error {
	return errs.Deniedf("%s may not use the files of the stack %s, which belongs to another part of the swarm", printable(client), printable(stack))
}
