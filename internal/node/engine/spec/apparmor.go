package spec

import (
	"fmt"

	"github.com/moby/moby/api/types/container"
	profiles "github.com/moby/profiles/apparmor"

	"github.com/skep-dev/skep/internal/errs"
)

// defaultAppArmor is the default profile of containers.
const defaultAppArmor = "docker-default"

// checkAppArmor returns an error for a profile on a host without AppArmor.
func (d Daemon) checkAppArmor(profile string) error {
	if profile == "" || profile == unconfined || d.Host.AppArmor {
		return nil
	}
	return errs.Invalidf("AppArmor is not enabled on this host: %q", "apparmor="+profile)
}

// appArmorOf returns the profile of a container's processes, or "" on a host without AppArmor.
func (d Daemon) appArmorOf(option string, privileged bool) string {
	switch {
	case !d.Host.AppArmor:
		return ""
	case option != "":
		return option
	case privileged:
		return unconfined
	}
	return defaultAppArmor
}

// appArmor is appArmorOf for a process that is about to start. It loads the default profile if necessary:
// an update of the host's profiles may have removed it.
func (d Daemon) appArmor(option string, privileged bool) (string, error) {
	profile := d.appArmorOf(option, privileged)
	if profile != defaultAppArmor {
		return profile, nil
	}
	loaded, err := profiles.IsLoaded(defaultAppArmor)
	if err == nil && !loaded {
		err = profiles.InstallDefault(defaultAppArmor)
	}
	if err != nil {
		return "", fmt.Errorf("AppArmor enabled on system but the %s profile could not be loaded: %w", defaultAppArmor, err)
	}
	return profile, nil
}

// ReplaceAppArmor loads the default profile in place of the one that an earlier daemon has loaded. The new rules also
// apply to running containers.
func (d Daemon) ReplaceAppArmor() error {
	if !d.Host.AppArmor {
		return nil
	}
	return profiles.InstallDefault(defaultAppArmor)
}

// DefaultAppArmor loads the default profile and returns its name, or "" on a host without AppArmor.
func (d Daemon) DefaultAppArmor() (string, error) { return d.appArmor("", false) }

// AppArmor returns the profile of a container, as inspect shows it.
func (d Daemon) AppArmor(hc *container.HostConfig) string {
	sec, err := d.security(hc)
	if err != nil {
		return ""
	}
	return d.appArmorOf(sec.appArmor, hc.Privileged)
}
