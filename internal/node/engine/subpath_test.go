package engine

import (
	"github.com/moby/moby/api/types/mount"
)

func withSubpath(name, subpath, target string) mount.Mount {
	return mount.Mount{Type: mount.TypeVolume, Source: name, Target: target, VolumeOptions: &mount.VolumeOptions{Subpath: subpath}}
}
