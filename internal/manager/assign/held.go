package assign

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash/fnv"
)

// Held contains a mark of each item that a node has. When the node connects to a new leader it
// sends a digest of them, and the leader sends only the parts that differ.
type Held map[key]mark

// mark identifies the content of an item.
type mark struct {
	part uint8 // the part of the digest that the item counts in; depends on kind and id only
	sum  uint64
}

// parts is the number of sums in a digest.
const parts = 128

func markOf(it *Item) mark {
	b := make([]byte, 0, 512)
	b = append(b, byte(it.Kind))
	b = binary.AppendUvarint(b, uint64(len(it.ID)))
	b = append(b, it.ID...)
	h := fnv.New32a()
	h.Write(b)
	sum := sha256.Sum256(append(b, it.Body...))
	return mark{part: uint8(h.Sum32() % parts), sum: binary.BigEndian.Uint64(sum[:])}
}

// Take records the items and deletions that the node has applied. If complete is set, they replace all earlier items.
func (h Held) Take(complete bool, items []*Item) {
	if complete {
		clear(h)
	}
	for _, it := range items {
		if k := (key{it.Kind, it.ID}); it.isDeletion() {
			delete(h, k)
		} else {
			h[k] = markOf(it)
		}
	}
}

// Digest returns the sum of the marks of each part. It does not protect against collisions made on
// purpose, since whoever can create items can change the state anyway.
func (h Held) Digest() []byte {
	var d digest
	for _, m := range h {
		d[m.part] += m.sum
	}
	return d.bytes()
}

type digest [parts]uint64

func (d *digest) bytes() []byte {
	out := make([]byte, 0, 8*parts)
	for _, sum := range d {
		out = binary.BigEndian.AppendUint64(out, sum)
	}
	return out
}

// Differing returns the parts of a complete set that differ from a node's digest, and the items in
// them.
func Differing(items []*Item, nodeDigest []byte) (differing []byte, out []*Item) {
	var d digest
	for _, it := range items {
		d[it.mark.part] += it.mark.sum
	}
	ownDigest, differs := d.bytes(), [parts]bool{}
	for p := range parts {
		if differs[p] = len(nodeDigest) != len(ownDigest) || !bytes.Equal(nodeDigest[8*p:8*p+8], ownDigest[8*p:8*p+8]); differs[p] {
			differing = append(differing, byte(p))
		}
	}
	for _, it := range items {
		if differs[it.mark.part] {
			out = append(out, it)
		}
	}
	return differing, out
}

// Changes converts the result of Differing into changes to the items that the node has.
func (h Held) Changes(differing []byte, items []*Item) []*Item {
	received := make(map[key]bool, len(items))
	for _, it := range items {
		received[key{it.Kind, it.ID}] = true
	}
	for k, m := range h {
		if !received[k] && bytes.IndexByte(differing, m.part) >= 0 {
			items = append(items, &Item{Kind: k.kind, ID: k.id})
		}
	}
	return items
}
