package spec

import (
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/selinux/go-selinux"

	"github.com/skep-dev/skep/internal/errs"
)

// LabelOptions returns a container's label options for go-selinux: its own, if it has any; or "disable" if it is
// privileged or shares the host's IPC or PID namespace; or those of the containers whose namespaces it joins. joined
// returns the process label of a container.
func (d Daemon) LabelOptions(hc *container.HostConfig, joined func(ref string) (string, error)) ([]string, error) {
	sec, err := d.security(hc)
	if err != nil || len(sec.labels) > 0 {
		return sec.labels, err
	}
	if hc.Privileged || hc.IpcMode.IsHost() || hc.PidMode.IsHost() {
		return selinux.DisableSecOpt(), nil
	}
	var all [][]string
	for _, ref := range []string{hc.IpcMode.Container(), hc.PidMode.Container()} {
		if ref == "" {
			continue
		}
		label, err := joined(ref)
		if err != nil {
			return nil, err
		}
		like, err := selinux.DupSecOpt(label)
		if err != nil {
			return nil, err
		}
		all = append(all, like)
	}
	if len(all) == 0 {
		return nil, nil
	}
	if !slices.Equal(all[0], all[len(all)-1]) {
		return nil, errs.Invalidf("--ipc and --pid containers SELinux labels aren't the same")
	}
	return all[0], nil
}
