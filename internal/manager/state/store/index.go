package store

import "github.com/google/btree"

// degree is the degree of the B-trees. It was the fastest for tables with 10,000 to 1,000,000
// objects.
const degree = 16

// index is a copy-on-write B-tree. Only the transaction gen may change it in place. Others clone
// it first, so a published tree never changes.
type index[T any] struct {
	bt  tree[T]
	gen uint64
}

// tree hides btree.BTreeG from the packages that import this one. Go would compile it again in each of them and for each
// T, which took longer than their own code.
type tree[T any] interface {
	Len() int
	Has(T) bool
	Get(T) (T, bool)
	Ascend(btree.ItemIteratorG[T])
	AscendGreaterOrEqual(T, btree.ItemIteratorG[T])
	ReplaceOrInsert(T) (T, bool)
	Delete(T) (T, bool)
	clone() tree[T]
}

type bTree[T any] struct{ *btree.BTreeG[T] }

func (t bTree[T]) clone() tree[T] { return bTree[T]{t.Clone()} }

func newIndex[T any](less btree.LessFunc[T]) index[T] {
	return index[T]{bt: bTree[T]{btree.NewG(degree, less)}}
}

// own makes the tree writable for the transaction gen, by cloning it if it belongs to another.
func (x *index[T]) own(gen uint64) {
	if x.gen != gen {
		x.bt, x.gen = x.bt.clone(), gen
	}
}

func (x *index[T]) put(gen uint64, v T) { x.own(gen); x.bt.ReplaceOrInsert(v) }
func (x *index[T]) del(gen uint64, v T) { x.own(gen); x.bt.Delete(v) }
