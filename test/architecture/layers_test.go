package architecture

import (
	"slices"
	"testing"
)

// layers has the folders of internal, from the top down. A package may import its own folder and the layers below
// its own, so folders of one layer do not know each other. docs/internals/architecture.md describes them.
var layers = [][]string{
	{"sim"},
	{"commandtree"},
	{"daemon", "machine"},
	{"client", "apiserver", "swarm"},
	{"manager", "node", "gateway"},
	{"api", "gatewayapi", "volumedata", "telemetry", "pki", "dns01", "git", "ipam"},
	{"confine"},
	{"skepapi", "nodeapi"},
	{"cluster"},
	{"specs", "statustext"},
	{"disk", "limit", "embedded", "licenses"},
	{"errs", "ident", "sanitize", "version", "testenv"},
}

func TestNoImportRunsUpwards(t *testing.T) {
	t.Chdir(root)
	depth := func(pkg string) int {
		return slices.IndexFunc(layers, func(folders []string) bool { return slices.Contains(folders, folderOf(pkg)) })
	}
	for pkg, imported := range imports(t, func(string) bool { return true }) {
		if depth(pkg) < 0 {
			t.Errorf("%s is in no layer: add its folder to layers_test.go", pkg)
			continue
		}
		for _, i := range slices.Compact(slices.Sorted(slices.Values(imported))) {
			if nameOf(i) != "" && folderOf(i) != folderOf(pkg) && depth(i) <= depth(pkg) {
				t.Errorf("%s imports %s, which is not in a lower layer: move what both need below both", pkg, i)
			}
		}
	}
}
