package recipe

import (
	"path"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/internal/client/stack/compose/implied/folder"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/framework"
	"github.com/skep-dev/skep/internal/errs"
)

// maxWorkspaceDepth is how far above a package its workspace is looked for.
const maxWorkspaceDepth = 3

// checkNoWorkspace returns an error if the package in dir needs others of a workspace above it. Its build would ask the
// registry for them, and might get a stranger's package with the same name.
func checkNoWorkspace(dir string, manifest framework.PackageJSON) error {
	needed := dependsOn(manifest, "workspace:", "catalog:")

	for range maxWorkspaceDepth {
		dir = filepath.Dir(dir)
		for _, name := range workspaceMembers(folder.New(dir)) {
			needed = needed || manifest.Dependencies[name]+manifest.DevDependencies[name] != ""
		}
	}

	if needed {
		return errs.Invalidf("package.json needs the workspace above this folder: deploy from the workspace's folder, " +
			"with a build script and a start script for this package in its package.json")
	}

	return nil
}

// workspaceMembers returns the names of the packages in the workspaces of npm or Yarn that a folder declares.
func workspaceMembers(root *folder.Folder) (names []string) {
	var manifest framework.PackageJSON
	root.JSON("package.json", &manifest)

	declared := manifest.Workspaces
	if ofYarn, is := declared.(map[string]any); is {
		declared = ofYarn["packages"]
	}

	patterns, _ := declared.([]any)
	for _, entry := range patterns {
		pattern, _ := entry.(string)
		if pattern = path.Join(strings.ReplaceAll(pattern, "**", "*"), "package.json"); !filepath.IsLocal(pattern) {
			continue
		}

		for _, file := range root.Glob(pattern) {
			var member struct{ Name string }
			root.JSON(file, &member)
			names = append(names, member.Name)
		}
	}

	return names
}
