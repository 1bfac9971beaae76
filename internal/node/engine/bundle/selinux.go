package bundle

import (
	"errors"
	"fmt"
	"slices"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/opencontainers/selinux/go-selinux"
	"github.com/opencontainers/selinux/go-selinux/label"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

// If SELinux is enabled on the host and in the daemon, a container keeps two labels for its
// lifetime: one for its processes, and one for the files that they may use. Otherwise its
// label options have no effect, as with Docker.

// SetLabels chooses the SELinux labels of a new container.
func (b *Builder) SetLabels(rec *record.Record) error {
	if !b.Spec.Host.SELinux {
		return nil
	}
	opts, err := b.Spec.LabelOptions(rec.HostConfig, func(ref string) (string, error) {
		other, err := b.Records.Find(ref)
		if err != nil {
			return "", err
		}
		return other.View().ProcessLabel, nil
	})
	if err != nil {
		return err
	}
	if rec.ProcessLabel, rec.MountLabel, err = label.InitLabels(opts); err != nil {
		return errs.Invalidf("%s", err)
	}
	return nil
}

// ReserveLabels keeps new containers from getting the label of an existing one.
func (b *Builder) ReserveLabels() {
	for _, rec := range b.Records.All() {
		if err := selinux.ReserveLabelV2(rec.ProcessLabel); err != nil && !errors.Is(err, selinux.ErrMCSAlreadyExists) {
			b.Log.Warn("SELinux label not reserved", "container", rec.ID[:12], "err", err)
		}
	}
}

// withLabel returns mounts that show all their files with a label, whatever is on disk.
func withLabel(mounts []mount.Mount, label string) []mount.Mount {
	if label == "" {
		return mounts
	}
	mounts = slices.Clone(mounts)
	for i, m := range mounts {
		mounts[i].Options = append(slices.Clip(m.Options), fmt.Sprintf("context=%q", label))
	}
	return mounts
}

// relabel labels what the daemon mounts into every container: the files in /etc and the init. The init gets a shared
// label, and so do the /etc files of a container that joins the network of another, since both use those files.
func (b *Builder) relabel(rec record.Record, etc map[string]string) error {
	if rec.MountLabel == "" {
		return nil
	}
	for _, file := range etc {
		if err := label.Relabel(file, rec.MountLabel, rec.HostConfig.NetworkMode.IsContainer()); err != nil {
			return err
		}
	}
	if b.Spec.Init == "" {
		return nil
	}
	return label.Relabel(b.Spec.Init, rec.MountLabel, true)
}
