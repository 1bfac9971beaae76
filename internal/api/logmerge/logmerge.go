// Package logmerge merges streams of log lines into one, ordered by time. It reads no logs itself: servicelogs
// passes it those of tasks, and stack those of services.
package logmerge

import (
	"cmp"
	"container/heap"
	"strings"
	"time"
)

// MaxTailBytes limits the bytes that are buffered for a tail.
const MaxTailBytes = 64 << 20

// Line is a line of a log, or a part of one.
type Line[T any] struct {
	Time  time.Time
	More  bool // the line continues in the next Line of its source
	Size  int  // bytes
	Value T
}

// Source is a stream of lines, the oldest first. Key orders lines with the same time.
type Source[T any] struct {
	Key   string
	Lines <-chan Line[T] // closed at the end
}

// Merge yields the lines of all sources by time, and keeps the parts of a line together. If last is not
// negative, it yields only that many lines from the end; cut then reports whether the first of them were
// dropped because they exceeded MaxTailBytes. It returns when all sources have ended, or yield returns an error.
func Merge[T any](sources []Source[T], last int, yield func(T) error) (cut bool, err error) {
	var heads queue[T]
	for _, s := range sources {
		if line, ok := <-s.Lines; ok {
			heads = append(heads, &head[T]{Source: s, next: line})
		}
	}
	heap.Init(&heads)
	lastLines := tail[T]{last: last}
	for len(heads) > 0 {
		h := heads[0]
		if last < 0 {
			err = yield(h.next.Value)
		} else {
			lastLines.add(h.next)
		}
		if err != nil {
			return false, err
		}
		h.midLine = h.next.More
		if line, ok := <-h.Lines; ok {
			h.next = line
			heap.Fix(&heads, 0)
		} else {
			heap.Pop(&heads)
		}
	}
	for _, l := range lastLines.lines {
		if err := yield(l.Value); err != nil {
			return lastLines.cut, err
		}
	}
	return lastLines.cut, nil
}

// head is a source with its next line.
type head[T any] struct {
	Source[T]
	next    Line[T]
	midLine bool // next continues the line before
}

// queue implements heap.Interface, with the line that comes next in front.
type queue[T any] []*head[T]

func (q queue[T]) Len() int      { return len(q) }
func (q queue[T]) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q queue[T]) Less(i, j int) bool {
	if q[i].midLine != q[j].midLine {
		return q[i].midLine
	}
	return cmp.Or(q[i].next.Time.Compare(q[j].next.Time), strings.Compare(q[i].Key, q[j].Key)) < 0
}

// Push implements heap.Interface.
func (q *queue[T]) Push(x any) { *q = append(*q, x.(*head[T])) }

// Pop implements heap.Interface.
func (q *queue[T]) Pop() any {
	all := *q
	out := all[len(all)-1]
	*q = all[:len(all)-1]
	return out
}

// tail keeps the last lines.
type tail[T any] struct {
	last  int // number of lines to keep
	lines []Line[T]
	whole int // number of complete lines
	size  int
	cut   bool // lines that were asked for were dropped because of MaxTailBytes
}

func (t *tail[T]) add(l Line[T]) {
	t.lines = append(t.lines, l)
	t.size += l.Size
	if !l.More {
		t.whole++
	}
	for t.whole > t.last || t.size > MaxTailBytes {
		t.cut = t.cut || t.whole <= t.last
		t.drop()
	}
}

// drop removes the first part of the first line.
func (t *tail[T]) drop() {
	first := t.lines[0]
	t.size -= first.Size
	if !first.More {
		t.whole--
	}
	t.lines = t.lines[1:] // append copies the rest when the capacity is used up
}
