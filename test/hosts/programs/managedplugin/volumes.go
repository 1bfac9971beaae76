package main

import (
	"os"
)

// serveVolumes keeps volumes in the propagated mount /mnt, and their list in the root file system. The volume link
// leads to /etc by a symbolic link, and the volume outside by its mount point.
func serveVolumes() {
	type volume struct{ Name string }
	handle("VolumeDriver.Create", func(r request) (any, error) { return struct{}{}, os.MkdirAll("/volumes/"+r.Name, 0o755) })
	handle("VolumeDriver.Remove", func(r request) (any, error) { return struct{}{}, os.Remove("/volumes/" + r.Name) })
	handle("VolumeDriver.Get", func(r request) (any, error) {
		_, err := os.Stat("/volumes/" + r.Name)
		return map[string]volume{"Volume": {r.Name}}, err
	})
	handle("VolumeDriver.List", func(request) (any, error) {
		entries, _ := os.ReadDir("/volumes") // missing before the first volume
		var all []volume
		for _, e := range entries {
			all = append(all, volume{e.Name()})
		}
		return map[string][]volume{"Volumes": all}, nil
	})
	handle("VolumeDriver.Mount", func(r request) (_ any, err error) {
		path := "/mnt/" + r.Name
		switch r.Name {
		case "link":
			err = os.Symlink("/etc", path)
		case "outside":
			path = "/etc"
		default:
			err = os.MkdirAll(path, 0o755)
		}
		return map[string]string{"Mountpoint": path}, err
	})
	handle("VolumeDriver.Unmount", func(r request) (any, error) {
		return struct{}{}, os.WriteFile("/shared/unmounted-"+r.Name, nil, 0o644)
	})
}
