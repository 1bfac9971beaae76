package template

import (
	"strings"
	"testing"
)

func facts() *Task {
	f := &Task{}
	f.Service.Name, f.Service.Labels, f.Node.Hostname = "web", map[string]string{"tier": "front"}, "worker1"
	return f
}

func expand(s string, f *Task) (string, error) {
	t, err := ForTask(s)
	if err != nil {
		return "", err
	}
	return t.Expand(f)
}

// TestHostileTemplates checks that short templates are rejected if they would run forever or exhaust the
// node's memory.
func TestHostileTemplates(t *testing.T) {
	f := facts()
	double := `{{$x := "aaaaaaaaaaaaaaaa"}}` + strings.Repeat(`{{$x = print $x $x}}`, 60)
	for s, want := range map[string]string{
		`{{range 1000000000000}}{{end}}`: "may range over a field only",
		`{{range .}}{{end}}`:             "may range over a field only",
		`{{range .Service.Labels}}{{range .Service.Labels}}{{end}}{{end}}`:                       "not within another range",
		`{{if true}}{{range .Service.Labels}}{{with 1}}{{range .X}}{{end}}{{end}}{{end}}{{end}}`: "not within another range",
		`{{define "x"}}{{template "x"}}{{end}}{{template "x"}}`:                                  "may not define others",
		`{{block "x" .}}{{end}}`:                                  "may not define others",
		`{{printf "%1000000d" 1}}`:                                "printf's format",
		`{{printf "` + strings.Repeat(`%[1]999d`, 4000) + `" 1}}`: "printf's format",
		`{{printf "%*d" 1000000 1}}`:                              "printf's format",
		double:                                                    "is longer than",
		strings.ReplaceAll(double, "print $x $x", `join "" $x $x`):             "is longer than",
		strings.ReplaceAll(double, "print $x $x", `html $x $x`):                "is longer than",
		strings.ReplaceAll(double, "print $x $x", `printf "%s%s" $x $x`):       "is longer than",
		`{{call .Service.Name}}`:                                               "non-function",
		`{{.Service.Secret}}`:                                                  "can't evaluate field",
		`{{print ` + strings.Repeat("1 ", 100) + `}}`:                          "more than 64 values",
		`{{if (print ` + strings.Repeat("1 ", 100) + `).X}}{{end}}`:            "more than 64 values",
		`{{range .Service.Labels}}` + strings.Repeat("{{.}}", 300) + `{{end}}`: "ranges over more than",
		strings.Repeat("x", 1<<20) + "{{.Service.Name}}":                       "longer than",
		`{{env "PATH"}}`: `function "env" not defined`,
	} {
		if out, err := expand(s, f); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s\ngot  %.80q, %.200v\nwant %s", s, out, err, want)
		}
	}
	for s, want := range map[string]string{
		`{{printf "%s-%03d" .Service.Name 7}}`:                           "web-007",
		`{{range $k, $v := .Service.Labels}}{{$k}}={{$v}};{{end}}`:       "tier=front;",
		`{{if eq .Service.Name "web"}}yes{{else}}no{{end}}`:              "yes",
		`{{with .Service}}{{.Name | printf "%q"}}{{end}}{{html "<"}}`:    `"web"&lt;`,
		`{{join "," .Service.Name .Node.Hostname}}{{len .Service.Name}}`: "web,worker13",
	} {
		if out, err := expand(s, f); err != nil || out != want {
			t.Errorf("%s\ngot  %q, %v\nwant %q", s, out, err, want)
		}
	}
}

// TestTag checks Docker's functions for log tags, and their limits.
func TestTag(t *testing.T) {
	data := struct {
		Name   string
		Labels map[string]string
	}{"two words", map[string]string{"a": "<b>"}}
	double := `{{$x := "aaaaaaaaaaaaaaaa"}}` + strings.Repeat(`{{$x = print $x $x}}`, 11)
	for s, want := range map[string]string{
		"{{title .Name}}|{{upper .Name}}|{{lower \"A\"}}":              "Two Words|TWO WORDS|a",
		"{{pad .Name 1 2}}|{{truncate .Name 3}}|{{truncate .Name 99}}": " two words  |two|two words",
		`{{join (split .Name " ") "-"}}{{.Labels.none}}`:               "two-words",
		`{{range $k, $v := .Labels}}{{$k}}{{end}}`:                     "a",
	} {
		tag, err := ForTag(s)
		if err != nil {
			t.Fatal(s, err)
		}
		if got, err := tag.Expand(data); err != nil || got != want {
			t.Errorf("%s: %q, %v, want %q", s, got, err, want)
		}
	}
	for s, want := range map[string]string{
		`{{pad .Name 1 1000000000}}`:                   "spaces",
		`{{pad .Name -1 0}}`:                           "spaces",
		`{{truncate .Name -1}}x{{printf "%99999d" 1}}`: "printf's format",
		double + `{{join (split $x "") $x}}`:           "is longer than",
	} {
		tag, err := ForTag(s)
		if err != nil {
			t.Fatal(s, err)
		}
		if got, err := tag.Expand(data); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s: %.80q, %v, want %q", s, got, err, want)
		}
	}
}

// TestPayload checks that only the template of a secret or config can refer to the task's other secrets and
// configs.
func TestPayload(t *testing.T) {
	said := func(what string) func(string) (string, error) {
		return func(name string) (string, error) { return what + "/" + name, nil }
	}
	from := Sources{Secret: said("secret"), Config: said("config"), Env: said("env")}
	tmpl, err := ForPayload(`{{secret "a"}} {{config "b"}} {{env "c"}} {{.Service.Name}}`, from)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := tmpl.Expand(facts()); err != nil || got != "secret/a config/b env/c web" {
		t.Errorf("%q, %v", got, err)
	}
	if _, err := ForPayload(`{{secret "a"}}`, Sources{}); err != nil { // only parsed, as on managers
		t.Error(err)
	}
}

func FuzzFill(f *testing.F) {
	f.Add("{{.Service.Name}}-{{.Task.Slot}}")
	f.Add(`{{join "," "a" "b"}}{{join}}`)
	f.Fuzz(func(t *testing.T, s string) {
		tmpl, err := ForTask(s)
		if err != nil {
			return
		}
		_ = tmpl.Check()
		if out, err := tmpl.Expand(facts()); err == nil && len(out) > MaxResult {
			t.Errorf("%d bytes from %q", len(out), s)
		}
	})
}
