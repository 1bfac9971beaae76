package store

import "encoding/json"

// goodEntry is the largest size of an entry whose changes could also be written separately. Long
// entries delay the writes of others on every manager.
const goodEntry = 1 << 20

// Fit returns how many of the first changes should go into one entry, up to limit. It returns at
// least one if there is any. The changes must be independent of each other.
func Fit(changes []Change, limit int) (n int) {
	for size := 0; n < len(changes) && n < limit; n++ {
		if size += changes[n].Size(); size > goodEntry && n > 0 {
			return n
		}
	}
	return n
}

// Fits reports whether changes with this total size should go into one entry.
func Fits(size int) bool { return size <= goodEntry }

// Size returns the approximate size of the change in an entry.
func (c *Change) Size() int {
	n := 64
	if st := c.Status; st != nil {
		n += 64 + len(st.Message) + len(st.Err)
		for _, p := range st.Ports {
			n += 24 + len(p.Name)
		}
	}
	if t := c.Task; t != nil {
		n += 128 + len(t.Rejected) + len(t.Status.Message) + len(t.Status.Err)
		for _, a := range t.Networks {
			n += 32
			for _, name := range a.Aliases {
				n += len(name)
			}
		}
		n += 20 * len(t.Volumes)
		if t.Attach != nil {
			for _, name := range t.Attach.Names {
				n += len(name)
			}
		}
	}
	if c.Object != nil && c.Op != OpDelete {
		b, err := json.Marshal(c.Object)
		if err != nil {
			return n // Store.Encode returns the error
		}
		n += len(b)
	}
	return n
}
