//go:build root

package link

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/internal/node/network/namespace/namespacetest"
)

// Interfaces can be listed at any moment, also while a busy host creates and deletes them.
func TestInterfacesComeAndGo(t *testing.T) {
	ns := namespacetest.New(t)
	h, err := NewHandle(ns)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	const many = 200 // more than fit into one part of a dump
	bridge := func(i int) *netlink.Bridge {
		return &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: fmt.Sprint("b", i)}}
	}
	for i := range many {
		if err := h.LinkAdd(bridge(i)); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	changed := make(chan error, 1)
	go func() {
		other, err := NewHandle(ns)
		if err != nil {
			changed <- err
			return
		}
		defer other.Close()
		for ctx.Err() == nil && err == nil {
			if err = other.LinkAdd(bridge(many)); err == nil {
				err = other.LinkDel(bridge(many))
			}
		}
		changed <- err
	}()
	interrupted := false
	for i := 0; i < 5000 && !interrupted; i++ {
		_, err := h.Handle.LinkList()
		interrupted = errors.Is(err, netlink.ErrDumpInterrupted)
		if all, err := h.LinkList(); err != nil || len(all) < many {
			t.Fatalf("%d interfaces, %v", len(all), err)
		}
	}
	cancel()
	if err := <-changed; err != nil {
		t.Error(err)
	}
	if !interrupted {
		t.Error("no dump was interrupted, so the test checked nothing")
	}
}
