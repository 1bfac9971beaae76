package dispatch

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestAWarningAboutADiskIsOneShortLine(t *testing.T) {
	got := fitDisk(cluster.DiskState{Full: true, Warning: "a\r\nb\x1b " + strings.Repeat("é", 2000)})
	if !got.Full || !strings.HasPrefix(got.Warning, "a? b? é") || len(got.Warning) > cluster.MaxDiskWarning {
		t.Errorf("got %+v", got)
	}
}
