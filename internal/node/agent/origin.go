package agent

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// origin checks the container of a task against the rights of the spec's author, now that its templates are expanded. It
// returns what the engine needs for the checks of volumes.
func origin(t *nodeapi.WantedTask, req *container.CreateRequest, f *templateData) (confine.Origin, error) {
	o := confine.Origin{Task: true, Labels: maps.Clone(req.Labels)}
	maps.Copy(o.Labels, t.ServiceLabels)
	if t.Author == nil {
		return o, nil
	}
	a := f.author(*t.Author)
	a.Log = a.Log || t.Spec.LogDriver == nil // the swarm's default log driver is not the author's choice
	o.Author = &a

	// Check the container without its mounts. Each mount is checked below, against the rights of whoever added it.
	hc := *req.HostConfig
	hc.Mounts = nil
	violations := slices.Concat(confine.Container(&hc, &a.ClientRights), confine.Labels(t.Spec.ContainerSpec.Labels))
	if !a.Log {
		violations = append(violations, confine.Log(req.HostConfig.LogConfig.Config, &a.ClientRights)...)
	}
	if err := violations.Refuse(a.Name, a.Role); err != nil {
		return o, err
	}
	for _, m := range req.HostConfig.Mounts { // before the engine creates their volumes
		for _, mountOrigin := range o.OfMount(m.Target) {
			if err := checkMount(m, mountOrigin); err != nil {
				return o, err
			}
		}
	}
	return o, nil
}

// checkMount checks an expanded mount against the rights of an author.
func checkMount(m mount.Mount, o confine.Origin) error {
	a := o.Author
	if err := confine.Container(&container.HostConfig{Mounts: []mount.Mount{m}}, &a.ClientRights).Refuse(a.Name, a.Role); err != nil {
		return err
	}
	// A named volume is foreign if its name has the prefix of none of the author's stacks, and it was not granted.
	foreign := m.Source != "" && cluster.StackOf(m.Source, a.Spaces(o.Labels)...) == "" && !slices.Contains(a.Volumes, m.Source)
	if m.Type == mount.TypeVolume && a.Scoped() && foreign {
		return confine.ForeignVolume(a.Name, m.Source)
	}
	return nil
}

// checkClusterVolume checks the volume that a task has got for the source of a mount. A member of a group counts under the
// group's name, since that is what the author has asked for.
func checkClusterVolume(v *nodeapi.WantedVolume, source string, o confine.Origin) error {
	name := v.Name
	if group, is := strings.CutPrefix(source, cluster.GroupPrefix); is {
		name = group
	}
	isGranted := o.Author != nil && slices.Contains(o.Author.Volumes, source)
	return o.CheckVolume(&volume.Volume{Name: name, Driver: v.Driver, Labels: v.Labels}, isGranted)
}

// notePayloads adds to the request's origin the task's secrets and configs that other limited clients have written,
// unless the service accepts them. It also labels a container with a secret that only admin may read, since a worker
// node cannot look up its task.
func (r *stepRun) notePayloads(req *engine.CreateRequest) {
	r.a.mu.Lock()
	defer r.a.mu.Unlock()
	addPayload := func(noun string, o swarm.Annotations) {
		if a := cluster.AuthorOf(o.Labels); a.Limited() && !r.task.Author.Accepts(a, r.task.ServiceLabels) {
			req.Origin.Payloads = append(req.Origin.Payloads, confine.Payload{Name: noun + " " + o.Name, Author: a})
		}
	}
	for _, ref := range r.task.Spec.ContainerSpec.Secrets {
		if s := r.a.secrets[ref.SecretID]; s != nil && s.Spec != nil {
			if addPayload("secret", s.Spec.Annotations); len(confine.Secret(s.Spec)) > 0 {
				req.Request.Labels[confine.LabelSecret] = s.Spec.Name
			}
		}
	}
	for _, ref := range r.task.Spec.ContainerSpec.Configs {
		if c := r.a.configs[ref.ConfigID]; c != nil && c.Spec != nil {
			addPayload("config", c.Spec.Annotations)
		}
	}
}

// author expands the templates in the rights of an author.
func (f *templateData) author(a cluster.Author) cluster.Author {
	a.Volumes, a.HostPaths, a.Added = f.all(a.Volumes), f.paths(a.HostPaths), f.all(a.Added)
	a.Earlier = slices.Clone(a.Earlier)
	for i, e := range a.Earlier {
		a.Earlier[i] = cluster.Writer{Author: f.author(e.Author), Parts: f.all(e.Parts)}
	}
	return a
}

// all expands a list of templates, and omits those that fail to expand.
func (f *templateData) all(texts []string) (out []string) {
	for _, text := range texts {
		if expanded, err := f.expand(text); err == nil {
			out = append(out, expanded)
		}
	}
	return out
}

// paths expands the host paths of a grant. It omits results that are not clean paths, since a template value such as
// ".." could lead out of the granted directory.
func (f *templateData) paths(granted []string) []string {
	return slices.DeleteFunc(f.all(granted), func(p string) bool { return path.Clean(p) != p })
}
