package reclaim

import (
	"testing"
	"time"
)

func used(percent int64) Usage { return Usage{Size: 1000, Free: 1000 - 10*percent} }

func item(kind Kind, id string, size, lastUsed int64) Item {
	return Item{Kind: kind, ID: id, Size: size, LastUsed: time.Unix(lastUsed, 0)}
}

func TestWhatCostsLeastGoesFirst(t *testing.T) {
	all := []Item{
		item(Image, "c", 60, 9), item(BuildCache, "b", 60, 8), item(Image, "a", 60, 7),
		item(Layers, "l", 60, 6), item(Container, "y", 0, 5), item(Container, "x", 0, 4),
		item(KeptLog, "n", 20, 3), item(KeptLog, "m", 20, 2),
	}
	for _, c := range []struct {
		name      string
		usage     Usage
		threshold int
		items     []Item
		want      string
	}{
		{"the least recently used, down to the low mark", used(81), 80, all, "ab"},
		{"nothing at the low mark", used(70), 80, all, ""},
		{"inodes count", Usage{Size: 1000, Free: 900, Inodes: 100, FreeInodes: 19}, 80, all, "ab"},
		{"snapshots after images, before layers", used(81), 80, []Item{all[3], item(StillCopy, "s", 60, 9)}, "s"},
		{"snapshots stay below the threshold", used(79), 80, []Item{item(StillCopy, "s", 60, 9)}, ""},
		{"snapshots before logs without a threshold", used(91), 0, []Item{all[7], item(StillCopy, "s", 60, 9)}, "s"},
		{"layers stay below the threshold", used(79), 80, all[3:], ""},
		{"layers before containers", used(81), 80, all[3:], "l"},
		{"one container at a time", used(95), 80, all[4:], "x"},
		{"logs stay until the disk is full", used(89), 80, all[6:], ""},
		{"the oldest logs", used(91), 80, all[6:], "m"},
		{"the newest logs stay if they are small", used(100), 80, append(all[6:], item(KeptLog, "o", 3, 4), item(KeptLog, "p", 3, 5)), "mno"},
		{"only logs without a threshold", used(100), 0, all, "mn"},
	} {
		got := ""
		for _, i := range plan(c.usage, marksOf(c.threshold), c.items) {
			got += i.ID
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
