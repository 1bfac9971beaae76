package stack

import (
	"testing"

	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestASiteThatGetsItsHostNameLaterStartsFirst(t *testing.T) {
	for name, add := range map[string]func(*project) (file string){
		"in the file": func(*project) string { return siteFile("", "", "") },
		"as a setting": func(p *project) string {
			p.swarm.Services[0].Spec.Labels[labels.HTTPHost] = "a.test"
			return mounting("")
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t)
			p.deploy(mounting(""))
			p.startsFirst(false)

			file := add(p)
			p.deploy(file)
			p.startsFirst(true)
			p.deploy(file)
			p.startsFirst(true)
		})
	}
}
