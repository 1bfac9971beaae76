package implied

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/client/stack/compose/databases"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/framework"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/recipe"
	"github.com/skep-dev/skep/internal/cluster"
)

const databaseURL = "DATABASE_URL"

// override is what the implied file must know of compose.skep.yaml.
type override struct {
	Services map[string]struct {
		Image                      string
		Deploy, Scale, Environment any
		Volumes                    []any
	}
	Settings struct{ Generate []string } `yaml:"x-skep"`
}

func parseOverride(text []byte) (o override) {
	_ = yaml.Unmarshal(text, &o) // the reader of Compose files reports errors
	return o
}

// databases returns the services that `stack add` has written, each with the variable and the URL that lead to it.
func (o override) databases() (all []database) {
	for _, name := range slices.Sorted(maps.Keys(o.Services)) {
		variable, url, known := databases.Connection(name, o.Services[name].Image)
		hasPassword := slices.ContainsFunc(o.Settings.Generate, func(password string) bool { return strings.Contains(url, "${"+password+"}") })
		if known && hasPassword {
			all = append(all, database{name, variable, url})
		}
	}

	return all
}

type database struct{ service, variable, url string }

// sets reports whether the environment of the site has a variable, as a mapping or as a list.
func (o override) sets(name string) bool {
	switch env := o.Services[web].Environment.(type) {
	case map[string]any:
		_, set := env[name]
		return set
	case []any:
		return slices.ContainsFunc(env, func(entry any) bool {
			text, _ := entry.(string)
			return strings.HasPrefix(text+"=", name+"=")
		})
	}

	return false
}

// isSet reports whether the services get a variable from the user, or from an added database.
func (r *reader) isSet(name string) bool {
	isAdded := slices.ContainsFunc(r.override.databases(), func(d database) bool { return d.variable == name })

	return isAdded || slices.Contains(r.Stored, name) || slices.Contains(r.FromEnvFile, name) || r.override.sets(name) || r.image.env[name] != ""
}

// setVariables gives the services the URLs of the added databases, and what their frameworks need.
func (r *reader) setVariables() {
	for _, d := range r.override.databases() {
		if r.env[d.variable] != "" {
			r.note("%s leads to another database than %s: give the services a variable for that one in compose.skep.yaml", d.variable, d.service)
			continue
		}

		// A stored URL leads to the data, until the user has moved that.
		if slices.Contains(r.Stored, d.variable) {
			r.note("The services use the stack's variable %s, and not the service %s. To switch to that, run "+
				"'skep stack set %s --rm %[1]s', and deploy again.", d.variable, d.service, r.Stack)
			continue
		}

		r.env[d.variable], r.out.Fixed = d.url, append(r.out.Fixed, d.variable)
	}

	added := r.env[databaseURL]
	for _, f := range r.frameworks {
		for _, v := range f.Variables {
			r.setVariable(f, v, added)
		}
	}

	if scheme, _, _ := strings.Cut(added, ":"); added != "" && r.env["DB_URL"] != "" && !r.isSet("DB_CONNECTION") {
		r.env["DB_CONNECTION"] = strings.Replace(scheme, "postgresql", "pgsql", 1) // Laravel's name
	}
}

// setVariable applies a variable of a framework. added is the URL of the added database, or "".
func (r *reader) setVariable(f framework.Found, v framework.Variable, added string) {
	if r.isSet(v.Name) || v.Unless != "" && r.isSet(v.Unless) || v.ForRecipe && r.dockerfile != "" {
		return
	}

	// A stack that runs without such a key has it from elsewhere, and its data may be encrypted with that.
	isNew := r.Running.Stack == nil
	switch {
	case v.Generate && isNew:
		r.env[v.Name], r.generate = "${"+v.Name+"}", append(r.generate, v.Name)
	case v.Ask != "" && isNew:
		if r.out.Missing == nil {
			r.out.Missing = map[string]string{}
		}
		r.out.Missing[v.Name] = f.Name + " needs it, and " + v.Ask
	}

	lacks := func(reference string, known bool) bool {
		return !known && strings.Contains(v.Value, "${"+reference+"}")
	}
	if v.Value == "" || lacks(cluster.HostVariable, r.HasHost) || lacks(databaseURL, added != "") || lacks("APP", r.image.app != "") {
		return
	}

	r.env[v.Name] = strings.NewReplacer("${"+databaseURL+"}", added, "${APP}", escape(r.image.app)).Replace(v.Value)
	if v.Name != cluster.HostVariable {
		r.out.Fixed = append(r.out.Fixed, v.Name)
	}
}

var buildVariable = regexp.MustCompile(`^[A-Za-z_]\w*$`)

// buildVariables returns the names of the variables that a build can get.
func (r *reader) buildVariables() []string {
	names := slices.DeleteFunc(slices.AppendSeq(slices.Clone(r.Stored), maps.Keys(r.env)), func(name string) bool {
		isOfImage := slices.Contains([]string{"PATH", "HOME", "PORT", recipe.ValuesArg}, name)
		return isOfImage || !buildVariable.MatchString(name) || strings.HasPrefix(name, "COMPOSE_")
	})
	slices.Sort(names)

	return slices.Compact(names)
}

// buildArgs returns the stored variables that the Dockerfile declares as arguments, and records those that it mounts.
func (r *reader) buildArgs() map[string]string {
	args := map[string]string{}
	for _, name := range r.image.args {
		switch {
		case name == recipe.ValuesArg:
			r.out.SumsSecrets = true
		case !buildVariable.MatchString(name):
		case slices.Contains(r.Stored, name):
			args[name] = "${" + name + "}"
		default:
			r.out.Fixed = append(r.out.Fixed, name)
		}
	}

	r.out.BuildSecrets = slices.DeleteFunc(r.buildVariables(), func(name string) bool { return !slices.Contains(r.image.secrets, name) })

	return args
}
