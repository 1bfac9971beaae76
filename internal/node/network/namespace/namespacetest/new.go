// Package namespacetest creates network namespaces for tests.
package namespacetest

import (
	"testing"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/testenv"
)

// New returns a namespace that is removed after the test.
func New(t *testing.T) netns.NsHandle {
	t.Helper()
	testenv.NeedRoot(t)
	path, err := namespace.Make(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = namespace.Remove(path) })
	ns, _, err := namespace.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { namespace.Close(ns) })
	return ns
}
