// Package reclaim keeps the disk of a node from filling. It removes what the swarm has left behind, makes room for those
// who ask, and says when that is not enough. It never removes a volume, an image of a user, or an image that a service
// or its rollback needs.
package reclaim

import (
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Usage describes a file system. Blocks that are reserved for root count neither in Size nor in Free, as in df.
type Usage struct {
	Size, Free         int64
	Inodes, FreeInodes int64 // zero if the file system has no limit
	FileSystem         unix.Fsid
}

func percentUsed(all, free int64) float64 { return 100 * float64(all-free) / float64(max(all, 1)) }

// percent returns how much is used, of the bytes or of the inodes, whichever is more.
func (u Usage) percent() float64 {
	return max(percentUsed(u.Size, u.Free), percentUsed(u.Inodes, u.FreeInodes))
}

// above returns by how many bytes the use exceeds a percentage. Inodes count as their share of the size.
func (u Usage) above(mark float64) int64 { return int64((u.percent() - mark) / 100 * float64(u.Size)) }

// marks are percentages of a disk.
type marks struct {
	low    float64 // down to which unused images and build cache are removed
	high   float64 // above which the node begins to remove
	copies float64 // above which snapshots are removed
	full   float64 // above which kept logs are removed, and the node is full
}

// marksOf returns the marks for Config.Threshold.
func marksOf(threshold int) marks {
	if threshold == 0 {
		return marks{low: 100, high: 100, copies: 90, full: 90}
	}
	high := float64(threshold)
	return marks{low: high - 10, high: high, copies: high, full: max(90, (high+100)/2)}
}

// Kind is a kind of Item.
type Kind string

// The kinds of items.
const (
	Image      Kind = "image" // that the swarm has fetched or built, and no longer needs
	BuildCache Kind = "build cache"
	StillCopy  Kind = "snapshot"        // of a volume; its next backup makes it again
	Layers     Kind = "unpacked layers" // of an image that only a rollback needs; its next task unpacks them again
	Container  Kind = "container"       // of a task that has ended
	KeptLog    Kind = "kept log"
)

// Item is something that a node may remove.
type Item struct {
	Kind     Kind
	ID       string
	Size     int64 // an estimate of what its removal frees
	LastUsed time.Time
}

// spareLogsDivisor says how many kept logs always stay: the newest, up to 1/spareLogsDivisor of the disk. They would
// free little, and they tell what the full disk has broken.
const spareLogsDivisor = 200

// plan returns the items to remove next, the least recently used first. What costs more to lose is only removed when
// nothing cheaper is left, and down to a higher mark. Since sizes are estimates, the caller measures and plans again.
func plan(u Usage, m marks, items []Item) []Item {
	for _, stage := range []struct {
		kinds []Kind
		goal  float64
	}{
		{[]Kind{Image, BuildCache}, m.low},
		{[]Kind{StillCopy}, m.copies},
		{[]Kind{Layers}, m.high},
		{[]Kind{Container}, m.high},
		{[]Kind{KeptLog}, m.full},
	} {
		list := slices.DeleteFunc(slices.Clone(items), func(i Item) bool { return !slices.Contains(stage.kinds, i.Kind) })
		// Stable, since records of the build cache must stay before their parents.
		slices.SortStableFunc(list, func(a, b Item) int { return a.LastUsed.Compare(b.LastUsed) })
		// The newest kept logs are spared; see spareLogsDivisor.
		for spare := u.Size / spareLogsDivisor; len(list) > 0 && list[0].Kind == KeptLog && list[len(list)-1].Size <= spare; {
			spare, list = spare-list[len(list)-1].Size, list[:len(list)-1]
		}
		excess, n := u.above(stage.goal), 0
		for ; n < len(list) && excess > 0; n++ {
			if excess -= list[n].Size; list[n].Kind == Container { // one container at a time: its image may become removable
				excess = 0
			}
		}
		if n > 0 {
			return list[:n]
		}
	}
	return nil
}

// reclaimable returns the bytes of the items that only take time to get again.
func reclaimable(items []Item) (size int64) {
	for _, i := range items {
		if i.Kind == Image || i.Kind == BuildCache || i.Kind == StillCopy || i.Kind == Layers {
			size += i.Size
		}
	}
	return size
}
