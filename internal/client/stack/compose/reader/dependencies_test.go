package reader

import (
	"fmt"
	"testing"
)

// layers returns services in n layers of three. Each depends on the whole next layer, and the last on the service end.
func layers(n int, end string) string {
	text := "services:\n  end: " + end + "\n"
	for i := range n {
		next := fmt.Sprintf("a%d, b%[1]d, c%[1]d", i+1)
		if i == n-1 {
			next = "end"
		}
		for _, column := range "abc" {
			text += fmt.Sprintf("  %c%d: {image: i, depends_on: [%s]}\n", column, i, next)
		}
	}
	return text
}

// The file has 3^40 paths, so the test does not end if anything follows each of them.
func TestDependenciesInManyLayersAreRead(t *testing.T) {
	stack, _, err := load(t, map[string]string{"c.yml": layers(40, "{image: i}")}, nil)
	if err != nil {
		t.Fatal(err)
	}

	seen, dependencies := map[string]bool{}, 0
	for _, s := range stack.Services {
		for _, a := range s.After {
			dependencies++
			if !seen[a.Service] {
				t.Errorf("%s comes before %s", s.Name, a.Service)
			}
		}
		seen[s.Name] = true
	}
	if want := 39*9 + 3; dependencies != want {
		t.Errorf("%d dependencies, want %d", dependencies, want)
	}
}

func TestImpossibleDependenciesAreRefused(t *testing.T) {
	for text, message := range map[string]string{
		"services: {a: {image: i, depends_on: [a]}}":                                                            "dependency cycle detected: a -> a",
		"services: {a: {image: i, depends_on: [b]}, b: {image: i, depends_on: [c]}, c: {image: i, links: [b]}}": "detected: b -> c -> b",
		"services: {a: {image: i, depends_on: [b]}, b: {image: i, profiles: [debug]}}":                          `"b", which is not active: activate the profile debug`,
		"services: {a: {image: i, volumes_from: [b]}}":                                                          `service "a" depends on undefined service "b"`,
		layers(3, "{image: i, depends_on: [c1]}"):                                                               "detected: a2 -> end -> c1 -> a2",
	} {
		refused(t, text, message)
	}
}

func TestAnOptionalDependencyMayBeInactive(t *testing.T) {
	const text = `services:
  a: {image: i, depends_on: {b: {condition: service_started, required: false}}}
  b: {image: i, profiles: [debug], depends_on: [a]}`
	if stack, _, err := load(t, map[string]string{"c.yml": text}, nil); err != nil || len(stack.Services) != 1 {
		t.Errorf("%+v, %v", stack, err)
	}
}
