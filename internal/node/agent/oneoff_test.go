package agent

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestNoShellRunsInsteadOfAOneOffCommandOrAHook(t *testing.T) {
	line, script, none := []string{"sh", "-c", "serve"}, []string{"/entrypoint"}, []string{""}
	for name, c := range map[string]struct {
		hookOf                     string
		image, service, args, want []string
	}{
		"the service's line": {"web", script, line, []string{"console"}, none},
		"the image's line":   {"web", line, nil, []string{"console"}, none},
		"below an init":      {"web", append([]string{"tini"}, line...), nil, []string{"console"}, []string{"tini"}},
		"a script":           {"web", line, script, []string{"console"}, script},
		"the image's script": {"web", script, nil, []string{"console"}, nil},
		"no command":         {"web", nil, append(line, "name"), nil, append(line, "name")},
		"an ordinary task":   {"", nil, line, []string{"console"}, line},
	} {
		req, err := request(wanted(func(w *nodeapi.WantedTask) {
			w.ServiceLabels = map[string]string{labels.HookOf: c.hookOf}
			w.Spec.ContainerSpec.Command, w.Spec.ContainerSpec.Args = c.service, c.args
		}), Image{Entrypoint: c.image}, nil, here)
		if err != nil {
			t.Fatal(err)
		}

		if got := req.Request.Config; !slices.Equal(got.Entrypoint, c.want) || !slices.Equal(got.Cmd, c.args) {
			t.Errorf("%s: it runs %q with %q", name, got.Entrypoint, got.Cmd)
		}
	}
}
