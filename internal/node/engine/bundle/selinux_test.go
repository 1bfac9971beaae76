package bundle

import (
	"reflect"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"
)

func TestALabelIsForAllFilesOfAMount(t *testing.T) {
	disk := []mount.Mount{{Type: "overlay", Options: append(make([]string, 0, 4), "lowerdir=/a")}}
	if got := withLabel(disk, ""); !reflect.DeepEqual(got, disk) {
		t.Errorf("without SELinux: %v", got)
	}
	got := withLabel(disk, "system_u:object_r:container_file_t:s0:c1,c2")
	want := []string{"lowerdir=/a", `context="system_u:object_r:container_file_t:s0:c1,c2"`}
	if !reflect.DeepEqual(got[0].Options, want) || len(disk[0].Options) != 1 {
		t.Errorf("labelled mounts = %v, original = %v; want the label added to the copy only", got, disk)
	}
}
