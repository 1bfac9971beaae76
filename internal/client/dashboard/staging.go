package dashboard

import (
	"context"
	"fmt"

	"github.com/skep-dev/skep/internal/cluster"
)

// promoteStack returns the change that gives a stack the live revision of another.
func (h *Handler) promoteStack(ctx context.Context, v *visit) (*change, error) {
	name, from := v.PathValue("name"), v.text("from")
	d, err := h.stackClient(v).TakeFrom(ctx, name, from, cluster.ByPromotion)
	if err != nil {
		return nil, err
	}

	return withDeployment(d, &change{
		Title: fmt.Sprintf("Deploy revision %d of %s to %s", d.From.Number, from, name), Button: "Promote",
		Said: name + " is being deployed", URL: stackURL(name) + "/releases", Commands: equivalentCommand("stack", "promote", from, name),
	}), nil
}

// copyStack returns the change that gives a stack the data of another.
func (h *Handler) copyStack(ctx context.Context, v *visit) (*change, error) {
	name, from := v.PathValue("name"), v.text("from")
	d, err := h.stackClient(v).TakeFrom(ctx, name, from, cluster.ByCopy)
	if err != nil {
		return nil, err
	}

	return withDeployment(d, &change{
		Title: fmt.Sprintf("Give %s the data of %s", name, from), Button: "Replace the data", Danger: true,
		Said: name + " is getting the data", URL: stackURL(name) + "/releases", Commands: equivalentCommand("stack", "copy", from, name),
	}), nil
}
