package dashboard

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/skepapi"
)

// payloadForm returns the form for a new secret or config. noun is "secret" or "config".
func payloadForm(noun string) form {
	return form{
		Title: "Add a " + noun, Action: noun + "s/add", About: "A Compose file refers to it by its name, with external: true.",
		Inputs: []input{
			{Name: "name", Label: "Name", Required: true, Half: true},
			{Name: "stack", Label: "Stack", Example: "none", Hint: "In a sealed stack, the name must begin with STACK_.", Half: true},
			{Name: "content", Label: "Content", Kind: kindUpload, Required: true},
		},
	}
}

// addPayload returns the change of payloadForm.
func addPayload(noun string) func(context.Context, *visit) (*change, error) {
	return func(_ context.Context, v *visit) (*change, error) {
		spec := swarm.SecretSpec{Data: []byte(v.content("content"))} // a config has the same fields
		spec.Name = v.text("name")
		c := &change{
			Title: "Add the " + noun + " " + spec.Name, Button: "Add", Said: spec.Name + " was added", URL: Path + noun + "s",
			Notes: []string{fmt.Sprintf("It has %s, which cannot be changed later.", bytesText(int64(len(spec.Data))))},
		}
		if name := v.text("stack"); name != "" {
			spec.Labels = map[string]string{compose.LabelStack: name}
			c.Notes = append(c.Notes, "It is removed with the stack "+name+".")
		}
		flags := option("--label", labelLines(spec.Labels)...)
		c.Commands = equivalentCommand(slices.Concat([]string{noun, "create"}, flags, []string{spec.Name, "FILE"})...)

		c.dryRun = proposalDryRun(skepapi.Proposal{Secrets: []swarm.SecretSpec{spec}})
		if noun == "config" {
			c.dryRun = proposalDryRun(skepapi.Proposal{Configs: []swarm.ConfigSpec{{Annotations: spec.Annotations, Data: spec.Data}}})
		}

		c.apply = v.request("POST", "/"+noun+"s/create", spec)
		return c, nil
	}
}

// removePayload returns the change that removes a secret or config.
func removePayload(noun string) func(context.Context, *visit) (*change, error) {
	return func(_ context.Context, v *visit) (*change, error) {
		name := v.PathValue("name")
		return &change{
			Title: "Remove the " + noun + " " + name, Button: "Remove", Danger: true, Said: name + " was removed",
			Commands: equivalentCommand(noun, "rm", name), Notes: []string{"A rollback to a version that uses it is no longer possible."},
			apply: v.request("DELETE", "/"+noun+"s/"+url.PathEscape(name), nil),
		}, nil
	}
}
