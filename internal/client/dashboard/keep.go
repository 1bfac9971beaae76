package dashboard

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// showKeep is the page that leads from a database in a service's container to keepDatabases.
func showKeep(ctx context.Context, v *visit) (*view, error) {
	svc, err := v.service(ctx, v.PathValue("id"))
	if err != nil {
		return nil, err
	}

	return formPage("services", "change", form{
		Title: "Keep the data of " + svc.Spec.Name, Action: "services/" + svc.ID + "/keep",
		About:  "The service stops, its database is copied to a new volume, and it starts with that. The volume is backed up daily.",
		Inputs: []input{{Name: "from", Label: "Container", Hint: "Only if several containers have a database: the id of the one that counts."}},
	})(ctx, v)
}

// keepDatabases returns the change that moves the databases in a service's containers into volumes.
func (h *Handler) keepDatabases(ctx context.Context, v *visit) (*change, error) {
	svc, err := v.service(ctx, v.PathValue("id"))
	if err != nil {
		return nil, err
	}

	name, from := svc.Spec.Labels[cluster.LabelStack], v.text("from")
	d, err := h.stackClient(v).Keep(ctx, name, svc.Spec.Name, from)
	if err != nil {
		return nil, err
	}

	return withDeployment(d, &change{
		Title: "Keep the data of " + svc.Spec.Name, Button: "Keep the data", Said: "The data is being moved into a volume", URL: stackURL(name),
		Commands: equivalentCommand(slices.Concat([]string{"stack", "keep"}, option("--from", from), []string{name, svc.Spec.Name})...),
	}), nil
}
