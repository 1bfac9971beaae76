package dashboard

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// MaintenancePath returns the address of the form that begins a maintenance, or replaces its page.
func (s *stackView) MaintenancePath() string { return s.URL() + "/maintenance" }

// MaintenanceInputs returns the fields of that form.
func (s *stackView) MaintenanceInputs() []input {
	return []input{{
		Name: "page", Label: "Your own page", Kind: kindUpload, Example: "<!doctype html>",
		Hint: "One HTML file of at most 64 KiB, with its styles and images. Its scripts do not run.",
	}}
}

func beginMaintenance(ctx context.Context, v *visit) (*change, error) {
	name, page := v.PathValue("name"), v.text("page")
	if len(page) > cluster.MaxMaintenancePage {
		return nil, errs.Invalidf("the page has more than %d KiB", cluster.MaxMaintenancePage>>10)
	}

	shown := "a plain page"
	if page != "" {
		shown = "your page"
	}

	c := &change{
		Title: "Put " + name + " into maintenance", Button: "Turn on", Danger: true, Said: name + " is in maintenance",
		Notes: []string{"Visitors of all its sites get status 503 and " + shown + " at once. " +
			"Its services keep running. Deploys and jobs work, and do not end the maintenance."},
		Commands: equivalentCommand(slices.Concat([]string{"stack", "maintenance", name, "on"}, fileOption("--page", page))...),
	}

	return c, planMaintenance(ctx, v, &skepapi.MaintenanceRequest{Page: []byte(page)}, c)
}

func endMaintenance(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	c := &change{
		Title: "End the maintenance of " + name, Button: "Turn off", Said: name + " is no longer in maintenance",
		Notes:    []string{"Visitors reach its sites again at once."},
		Commands: equivalentCommand("stack", "maintenance", name, "off"),
	}

	return c, planMaintenance(ctx, v, nil, c)
}

// planMaintenance completes c as the change that sends a request. If request is nil, it ends the maintenance.
func planMaintenance(ctx context.Context, v *visit, request *skepapi.MaintenanceRequest, c *change) error {
	if err := v.can(ctx).require("change"); err != nil {
		return err
	}

	route := stackRoute(v.PathValue("name"), "maintenance")
	var expected skepapi.MaintenanceStatus
	if err := v.get(ctx, route, nil, &expected); err != nil {
		return err
	}

	method, body := "DELETE", any(nil)
	expected.Maintenance = nil
	if request != nil {
		method, body = "POST", request
		expected.Maintenance = &skepapi.Maintenance{}
	}
	c.warnOfEach(stack.MaintenanceWarnings(expected))

	c.apply = func(ctx context.Context) ([]string, error) {
		var status skepapi.MaintenanceStatus
		err := v.call(ctx, method, route, nil, body, &status)

		return stack.MaintenanceWarnings(skepapi.MaintenanceStatus{Unconfirmed: status.Unconfirmed}), err // the preview had the others
	}

	return nil
}
