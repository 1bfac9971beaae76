package databases_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/databases"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
)

var files = map[string]string{
	"comments": "# shop\nservices:\n  # the site\n  web:\n    build: . # here\n    command: |\n      run\n\n      # no comment\n\n# the end\n",
	"lists": "services:\n    web:\n        environment:\n        - A=b\n        depends_on:\n        - cache\n        build: .\n\n" +
		"    cache:\n        image: memcached\nvolumes:\nx-skep:\n    generate:\n        - KEY",
	"anchors": "x-app: &app\n  build: .\n  environment: &env\n    A: b\nservices:\n  web:\n    <<: *app\n  worker:\n    <<: [*app]\n" +
		"    environment:\n      <<: *env\n      B: c\n",
	"flow":     "services: {web: {build: ., environment: [Ä=b], depends_on: []}}\nvolumes: {}\nx-skep: {generate: [KEY]}\n",
	"nulls":    "services:\n  web:\n    build: .\n    environment: # none\nvolumes: ~\nx-skep: null # yet\n",
	"networks": "services:\n  web:\n    build: .\n    networks: [proxy, back]\nnetworks:\n  proxy: {external: true}\n  back:\n",
	"windows":  "\ufeff---\r\nservices:\r\n  web:\r\n    build: .\r\n...\r\n",
	"json":     `{"services": {"web": {"build": "."}}}`,
}

// load reads a text as a deploy does.
func load(t *testing.T, text []byte) *compose.Stack {
	t.Helper()
	path := filepath.Join(t.TempDir(), "compose.yaml")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	project, err := reader.Load(t.Context(), "shop", compose.Source{Files: []string{path}})
	if err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	stack, err := project.Stack("shop")
	if err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	return stack
}

func TestADatabaseIsAddedToEveryStyle(t *testing.T) {
	for name, original := range files {
		t.Run(name, func(t *testing.T) {
			text := []byte(original)
			for _, database := range []string{"postgres", "redis"} {
				var err error
				if text, _, err = databases.Add(text, database); err != nil {
					t.Fatal(err)
				}
			}
			if rest := string(text); name != "nulls" { // only a word for null may go
				for _, r := range original {
					at := strings.IndexRune(rest, r)
					if at < 0 {
						t.Fatalf("something was removed:\n%s", text)
					}
					rest = rest[at+1:]
				}
			}
			if name == "windows" && strings.Count(string(text), "\n") != strings.Count(string(text), "\r\n") {
				t.Errorf("the ends of the lines differ: %q", text)
			}
			stack := load(t, text)
			database := stack.Services[slices.IndexFunc(stack.Services, func(s compose.Service) bool { return s.Name == "postgres" })]
			for _, s := range stack.Services {
				env, networks := strings.Join(s.Spec.TaskTemplate.ContainerSpec.Env, " "), s.Spec.TaskTemplate.Networks
				if s.Build == nil {
					continue
				}
				if !strings.Contains(env, "DATABASE_URL=postgresql://app:to-be-generated.POSTGRES_PASSWORD.@postgres") || !strings.Contains(env, "REDIS_URL=") ||
					len(s.After) < 2 || name == "anchors" && !strings.Contains(env, "A=b") ||
					networks[0].Target != database.Spec.TaskTemplate.Networks[0].Target && networks[1].Target != database.Spec.TaskTemplate.Networks[0].Target {
					t.Errorf("%s has %s, and waits for %v:\n%s", s.Name, env, s.After, text)
				}
			}
		})
	}
}

func TestNothingIsOverwritten(t *testing.T) {
	for text, want := range map[string]string{
		"services:\n  db: {image: 'postgres:15'}\n":         "has postgres already, as the service db",
		"services: {}\nvolumes:\n  postgres-data:\n":        "has a volume postgres-data already",
		"services:\n  web: {build: ., environment: text}\n": "cannot add DATABASE_URL to services.web.environment",
		"services: {}\n---\nservices: {}\n":                 "several documents",
		"services: &s\n  <<: *s\n":                          "contains itself",
		"":                                                  "no Compose file",
	} {
		if _, _, err := databases.Add([]byte(text), "postgres"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
	text, notes, err := databases.Add([]byte("services:\n  web:\n    build: .\n    environment: [DATABASE_URL=sqlite:///db]\n"), "mariadb")
	if err != nil || strings.Contains(string(text), "mysql://") || len(notes) != 1 || !strings.Contains(notes[0], "change it to: DATABASE_URL: mysql://") {
		t.Errorf("%v, %q:\n%s", err, notes, text)
	}
	load(t, text)
	if text, _, _ := databases.Add([]byte("services:\n  web: {image: web, networks: [back]}\nnetworks: {back: {}}\n"), "redis"); strings.Count(string(text), "[back]") != 2 {
		t.Errorf("no service reaches the database:\n%s", text)
	}
}

func TestADatabaseIsAddedAloneToAFileWithoutServices(t *testing.T) {
	for _, original := range []string{"", "\n", "# ours\r\n", "services:\n  web: {image: web}\n"} {
		for _, name := range databases.Names() {
			text, err := databases.AddAlone([]byte(original), name)
			if err != nil || !strings.HasPrefix(string(text), strings.TrimSpace(original)) || strings.Contains(string(text), "://") {
				t.Fatalf("%q: %v:\n%s", original, err, text)
			}

			services := load(t, text).Services
			added := services[slices.IndexFunc(services, func(s compose.Service) bool { return s.Name == name })]
			if _, url, ok := databases.Connection(name, added.Spec.TaskTemplate.ContainerSpec.Image); !ok || !strings.Contains(url, "@"+name+":") {
				t.Errorf("the URL of %s is %q", name, url)
			}
		}
	}
}

func FuzzAdd(f *testing.F) {
	for _, text := range files {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		added, _, err := databases.Add(text, "postgres")
		if err != nil {
			return
		}

		if _, _, err := databases.Add(added, "postgres"); err == nil || !strings.Contains(err.Error(), "has postgres already") {
			t.Errorf("no database in:\n%s", added)
		}
	})
}

func TestEachDatabaseTakesItsPasswordFromItsVariable(t *testing.T) {
	for _, name := range databases.Names() {
		for style, original := range files {
			text, _, err := databases.Add([]byte(original), name)
			if err != nil {
				t.Fatal(err)
			}

			services := load(t, text).Services
			spec := services[slices.IndexFunc(services, func(s compose.Service) bool { return s.Name == name })].Spec
			c := spec.TaskTemplate.ContainerSpec
			c.Healthcheck = nil // users may change it

			follows := dbpassword.IsRedis(c) || dbpassword.ServerOf(spec.Labels, c) != nil
			if !follows || strings.Contains(strings.Join(c.Args, " "), "_PASSWORD") {
				t.Errorf("%s, %s: it follows its password: %t, with the command %q:\n%s", name, style, follows, c.Args, text)
			}
		}
	}
}
