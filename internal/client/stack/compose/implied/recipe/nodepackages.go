package recipe

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/client/stack/compose/implied/framework"
	"github.com/skep-dev/skep/internal/errs"
)

// packageManager is npm or one of its alternatives.
type packageManager struct {
	name, version string // version is empty if the image's own or the newest will do
	lock          string // its lock file, or "" if the project has none
}

var (
	lockFiles = map[string]string{
		"package-lock.json": "npm", "npm-shrinkwrap.json": "npm", "pnpm-lock.yaml": "pnpm", "yarn.lock": "yarn", "bun.lock": "bun", "bun.lockb": "bun",
	}
	managerField = regexp.MustCompile(`^(npm|pnpm|yarn|bun)@(\d[\w.-]*)(\+.*)?$`)
	pnpmFormat   = regexp.MustCompile(`lockfileVersion: ['"]?(\d+)`)
	// pnpmOfFormat has the last version of pnpm that reads each format of its lock file without changing it.
	pnpmOfFormat = map[string]string{"5": "7", "6": "8", "9": "10"}
)

// packageManager returns the one that package.json names, or else that of the lock file.
func (g *generator) packageManager(manifest framework.PackageJSON) (m packageManager, _ error) {
	if field := manifest.PackageManager; field != "" {
		named := managerField.FindStringSubmatch(field)
		if named == nil {
			return m, errs.Invalidf("package.json: packageManager must be such as pnpm@10.4.1, not %.60q", field)
		}
		m.name, m.version = named[1], named[2]
	}

	locks := slices.DeleteFunc(slices.Sorted(maps.Keys(lockFiles)), func(file string) bool {
		return m.name != "" && lockFiles[file] != m.name || !g.Has(file)
	})
	if len(locks) > 0 {
		m.lock = locks[0]
	} else if err := checkNoWorkspace(g.Dir, manifest); err != nil {
		return m, err
	}

	switch {
	case m.name != "":
		g.explain(m.name+" "+m.version, "packageManager in package.json")
		return m, nil
	case m.lock == "":
		g.explain("npm", "there is no lock file, so versions may change with each installation")
		return packageManager{name: "npm"}, nil
	case lockFiles[m.lock] != lockFiles[locks[len(locks)-1]]:
		return m, errs.Invalidf("the folder has %s, so it is not clear which package manager it uses: "+
			"remove the lock file that is out of date, or set packageManager in package.json", strings.Join(locks, " and "))
	}

	m.name = lockFiles[m.lock]
	if format := pnpmFormat.FindStringSubmatch(g.Head("pnpm-lock.yaml")); format != nil {
		m.version = pnpmOfFormat[format[1]]
	}
	if m.name == "yarn" && strings.Contains(g.Head(m.lock), "__metadata:") {
		m.version = "4"
	}

	g.explain(strings.TrimSpace(m.name+" "+m.version), "there is %s", m.lock)
	return m, nil
}

// dependsOn reports whether the version of a dependency has one of some prefixes.
func dependsOn(manifest framework.PackageJSON, prefixes ...string) bool {
	versions := slices.AppendSeq(slices.Collect(maps.Values(manifest.Dependencies)), maps.Values(manifest.DevDependencies))

	return slices.ContainsFunc(versions, func(version string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(version, prefix) })
	})
}

// tool returns the npm package that has the manager, or "" if the image has it.
func (m packageManager) tool() string {
	switch {
	case m.name == "npm" && m.version == "":
		return ""
	case m.name == "yarn" && m.version == "": // not all images of Node have it
		return "yarn@1"
	case m.isBerry():
		return "@yarnpkg/cli-dist@" + m.version
	}

	return strings.TrimSuffix(m.name+"@"+m.version, "@")
}

// isBerry reports whether the manager is Yarn from version 2 on, which has other options.
func (m packageManager) isBerry() bool {
	return m.name == "yarn" && m.version != "" && !strings.HasPrefix(m.version, "1.")
}

// commands returns the manager's settings, and the command that installs exactly what the lock file has.
func (m packageManager) commands() (env, install string) {
	env, install, frozen := "", m.name+" install", " --frozen-lockfile"
	switch {
	case m.name == "npm" && m.lock != "":
		return "", "npm ci --no-audit --no-fund"
	case m.name == "npm":
		return "", "npm install --no-audit --no-fund"
	case m.name == "pnpm":
		env = " npm_config_store_dir=/cache/pnpm pnpm_config_store_dir=/cache/pnpm pnpm_config_verify_deps_before_run=false"
	case m.name == "bun":
		env = " BUN_INSTALL_CACHE_DIR=/cache/bun"
	case m.isBerry():
		env, frozen = " YARN_GLOBAL_FOLDER=/cache/berry YARN_NODE_LINKER=node-modules", " --immutable"
	default:
		env = " YARN_CACHE_FOLDER=/cache/yarn"
	}

	if m.lock != "" {
		install += frozen
	}

	return env, install
}

// installNodePackages writes the steps up to the copy of the project. It returns the scripts that belong to the
// installation, but need the project's other files.
func (g *generator) installNodePackages(manifest framework.PackageJSON, m packageManager) (later []string) {
	if tool := m.tool(); tool != "" {
		g.line("RUN npm install --global --force %s", tool)
	}

	env, install := m.commands()
	g.line("RUN install -d -o node -g node /app /cache")
	g.line("WORKDIR /app")
	g.line("USER node")
	g.line("ENV npm_config_cache=/cache/npm npm_config_update_notifier=false%s", env)

	run := "RUN " + nodeCache + g.secretsIn(".npmrc", ".yarnrc.yml")
	hasWorkspaces := manifest.Workspaces != nil || strings.Contains("\n"+g.Text("pnpm-workspace.yaml"), "\npackages:")
	if hasWorkspaces || dependsOn(manifest, "file:", "link:", "portal:", "./") {
		g.line("COPY --chown=node:node . .")
		g.line("%s%s", run, install)
		return nil
	}

	files := slices.DeleteFunc([]string{"package.json", m.lock, ".npmrc", ".yarnrc", ".yarnrc.yml", "pnpm-workspace.yaml", ".pnpmfile.cjs"},
		func(file string) bool { return file == "" || !g.Has(file) })
	g.line("COPY --chown=node:node %s ./", strings.Join(files, " "))
	for _, dir := range []string{"patches", ".yarn/releases", ".yarn/plugins", ".yarn/patches"} {
		if g.Has(dir) {
			g.line("COPY --chown=node:node %s %[1]s", dir)
		}
	}

	removed := ""
	for _, name := range []string{"preinstall", "install", "postinstall", "prepare"} {
		script := manifest.Scripts[name]
		if script != "" {
			removed += " scripts." + name
		}
		if script != "" && name != "preinstall" && !gitHooks.MatchString(script) {
			later = append(later, name)
		}
	}
	if removed != "" {
		install = "npm pkg delete" + removed + " && " + install
	}

	// The copy of the project restores package.json and the lock file.
	for _, f := range g.frameworks {
		if f.Extra.Name != "" {
			install += " && " + m.name + " add -D " + f.Extra.Name
		}
	}

	g.line("%s%s", run, install)
	g.line("COPY --chown=node:node . .")

	return later
}
