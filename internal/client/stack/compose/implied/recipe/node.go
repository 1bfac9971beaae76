package recipe

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/client/stack/compose/implied/framework"
	"github.com/skep-dev/skep/internal/errs"
)

// publicPrefixes begin the names of the variables that frameworks write into pages.
var publicPrefixes = []string{"VITE_", "NEXT_PUBLIC_", "NUXT_PUBLIC_", "PUBLIC_", "REACT_APP_", "GATSBY_", "VUE_APP_"}

// nodeCache keeps the downloads of all package managers between builds.
const nodeCache = "--mount=type=cache,id=node,target=/cache,uid=1000,gid=1000 \\\n    "

var (
	// developmentServer matches a start script that is not meant for production.
	developmentServer = regexp.MustCompile(`^(\w+=\S* +|cross-env +|npx +)*` +
		`(vite|astro|react-scripts|ng|docusaurus|serve|nest start|(next|nuxt|nuxi) (dev|preview)|(npm run|pnpm|pnpm run|yarn) (dev|preview))( |$)`)
	gitHooks   = regexp.MustCompile(`husky|lefthook|git-hooks|git config`)
	nodeScript = regexp.MustCompile(`\b(?:node|nodemon|tsx|ts-node) +(?:-\S+ +)*(\w[\w./-]*|\./[\w./-]+)`)
	nodePort   = regexp.MustCompile(`(?i)(?:\.listen\(\s*|\bport\s*[=:]\s*)(\d{2,5})\b`)
	outDir     = regexp.MustCompile(`outDir:\s*['"](?:\./)?(\w[\w./-]*)['"]`)
)

// onlyHasTools reports whether package.json neither builds nor starts anything.
func (g *generator) onlyHasTools() bool {
	manifest := g.PackageJSON()
	hasOther := g.First("go.mod", "requirements.txt", "pyproject.toml") != ""
	hasServer := !hasOther && (g.entryFile(manifest) != "" && len(manifest.Dependencies) > 0 || !g.needsCommand())

	return manifest.Scripts["build"] == "" && manifest.Scripts["start"] == "" && !hasServer
}

// entryFile returns the file that Node runs if there is no start script, or "".
func (g *generator) entryFile(manifest framework.PackageJSON) string {
	if main := path.Clean(manifest.Main); nodeScript.MatchString("node "+main) && !strings.ContainsAny(main, " \n'\"$`;&|") {
		if g.Has(main) || manifest.Scripts["build"] != "" && strings.Contains(main, "/") {
			return main
		}
	}

	return g.First("server.js", "index.js", "app.js")
}

func writeNode(g *generator) error {
	manifest, main := g.PackageJSON(), g.mainFramework("npm:")
	if main.Refusal != "" {
		return errs.Invalidf("%s, so this is %s, but %s", main.Evidence, main.Name, main.Refusal)
	}

	command, site, err := g.nodeCommand(manifest, main)
	if err != nil {
		return err
	}

	engines, _ := manifest.Engines.(map[string]any)
	wanted, _ := engines["node"].(string)
	tag, err := g.nodeTag(wanted)
	if err != nil {
		return err
	}

	manager, err := g.packageManager(manifest)
	if err != nil {
		return err
	}

	g.line("FROM node:%s AS build", tag)
	later := g.installNodePackages(manifest, manager)
	g.line("ENV NODE_ENV=production HOST=0.0.0.0 PATH=/app/node_modules/.bin:$PATH")
	g.buildNode(manifest, manager.name, later)

	if site != "" {
		g.recipe.BuildPrefixes, g.recipe.Release = []string{""}, "" // no variable is read after the build
		g.line("")
		g.serveFiles("--from=build", "/app/"+site, main.SinglePage)
		return nil
	}

	port := 3000
	if script := nodeScript.FindStringSubmatch(command); script != nil && main.Name == "" && !g.Web {
		if file := g.First(path.Clean(script[1])+".js", path.Clean(script[1])); path.Ext(file) != "" {
			port = g.literalPort(file, nodePort, port)
		}
	}
	g.serve(port, command)

	return nil
}

// nodeCommand returns the command of the server, or else the folder of a static site. Both are empty if a Procfile decides.
func (g *generator) nodeCommand(manifest framework.PackageJSON, main framework.Found) (command, site string, _ error) {
	start := manifest.Scripts["start"]
	if developmentServer.MatchString(start) && main.Name != "" {
		start = manifest.Scripts["start:prod"]
	}

	if main.Site != "" && g.needsCommand() && (start == "" || main.Sign.Pattern != "") {
		return "", g.siteOf(main), g.checkStatic(manifest, main)
	}
	if main.Name != "" {
		g.explain(main.Name+", as a server", "%s", main.Evidence)
	}

	switch {
	case !g.needsCommand():
		return "", "", nil
	case start != "":
		g.explain("command", "package.json starts with %.80s", start)
		return strings.TrimPrefix(manifest.Scripts["prestart"]+" && "+start, " && "), "", nil
	case main.Start != "":
		return main.Start, "", nil
	}

	if file := g.entryFile(manifest); file != "" {
		g.explain("command", "package.json has no start script, and there is %s", file)
		return "node " + file, "", nil
	}

	return "", "", errs.Invalidf("package.json has no start script, and no framework that skep knows: " +
		"add the script, a Procfile with a line 'web: COMMAND', or a Dockerfile")
}

// siteOf returns the folder into which a framework builds its static site.
func (g *generator) siteOf(main framework.Found) string {
	site := main.Site
	if config := g.First("astro.config.mjs", "vite.config.ts", "vite.config.js", "vite.config.mjs"); config != "" && site == "dist" {
		if m := outDir.FindStringSubmatch(g.Text(config)); m != nil {
			site = m[1]
		}
	}

	g.explain(main.Name+", as static files from "+site, "%s", main.Evidence)
	return site
}

// checkStatic returns an error if a project that looks like a static site has no build, or may need a server too.
func (g *generator) checkStatic(manifest framework.PackageJSON, main framework.Found) error {
	if manifest.Scripts["build"] == "" {
		return errs.Invalidf("%s, so this is a static site, but package.json has no build script: add one", main.Evidence)
	}

	for _, server := range []string{"express", "fastify", "koa", "hono"} {
		if manifest.Dependencies[server] != "" {
			return errs.Invalidf("package.json has %s and %s, so it is not clear whether this is a static site or a server: "+
				"add a start script for the server, or make %[2]s a development dependency", main.Name, server)
		}
	}

	return nil
}

// buildNode writes the build. scripts are those of package.json that come first.
func (g *generator) buildNode(manifest framework.PackageJSON, manager string, scripts []string) {
	var steps []string
	for _, script := range scripts {
		steps = append(steps, manager+" run "+script)
	}

	env := ""
	for _, f := range g.frameworks {
		if f.Prepare != "" {
			g.explain(f.Name, "%s", f.Evidence)
			steps = append(steps, f.Prepare)
		}
		env = cmp.Or(env, f.BuildEnv)
	}

	if manifest.Scripts["build"] != "" {
		steps = append(steps, strings.TrimSpace(env+" "+manager+" run build"))
		g.recipe.BuildPrefixes = slices.Clone(publicPrefixes)
	}
	if len(steps) > 0 {
		g.build(nodeCache, strings.Join(steps, " && "), publicPrefixes)
	}
}
