package writer

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

func TestAMaskIsNotExportedAsAValue(t *testing.T) {
	masks := references.Masks{"command.1": "--password=${PASSWORD}"}
	spec := swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: "shop_web", Labels: map[string]string{labels.StackReferences: masks.Label()}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "a", Args: []string{"serve", masks["command.1"]}}},
	}

	file, err := Write(Stack{Name: "shop", Services: []swarm.ServiceSpec{spec}})
	if err != nil {
		t.Fatal(err)
	}

	text := string(file.Text)
	if !strings.Contains(text, `"${WEB_COMMAND_1?the value was hidden from the export}"`) || strings.Contains(text, "PASSWORD") {
		t.Errorf("the file is:\n%s", text)
	}
}
