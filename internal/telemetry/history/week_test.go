package history

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestAWeekOutlastsARestartAndATornRow(t *testing.T) {
	path, start := filepath.Join(t.TempDir(), "figures"), time.Unix(6e8, 0)
	w := OpenWeek(path)
	w.written = weekRows - 3 // so that the ring wraps
	for minute := range 7 {
		if err := w.flush(start.Add(time.Duration(minute) * time.Minute)); err != nil {
			t.Fatal(err)
		}
		w.AddRequests("shop_web", 100, 4, 6, 1)
		w.addUse("shop_web", 30*time.Second, time.Minute, uint64(minute)<<20)
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte{0xff}, offsetOf(w.written-1)+13); err != nil {
		t.Fatal(err)
	}
	all, err := OpenWeek(path).Figures(nodeapi.FigureQuery{From: start.Unix() / 60, Minutes: 2, Steps: 4, Services: []string{"shop_web", "other"}})
	if err != nil || len(all) != 1 {
		t.Fatal(all, err)
	}
	s := all[0]
	if _, known := s.Requests.Last(); known || s.Requests[0] != 200 || s.Requests[2] != 100 || s.Failed[1] != 12 || s.Refused[1] != 8 ||
		s.Seconds[1] != 1 || s.CPU[1] != 0.5 || s.Memory[1] != 3<<20 {
		t.Errorf("got %+v", s)
	}
	if info, _ := f.Stat(); info.Size() > 32<<20+rowSize {
		t.Errorf("the file has %d bytes", info.Size())
	}
}
