package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/template"
)

// checkTemplates returns errors for templates that no node can expand. Only nodes have the values
// to expand them.
func (d *draft) checkTemplates(c *swarm.ContainerSpec) {
	if err := checkExpansion(c.Hostname); err != nil {
		d.add(invalid("expanding hostname failed: %v", err))
	}
	for _, e := range c.Env {
		if _, value, ok := strings.Cut(e, "="); ok {
			if err := checkExpansion(value); err != nil {
				d.add(invalid("expanding env failed: expanding env %q: %v", e, err))
			}
		}
	}
	for _, m := range c.Mounts {
		for _, part := range [][2]string{{"source", m.Source}, {"target", m.Target}} {
			if err := checkExpansion(part[1]); err != nil {
				d.add(invalid("expanding mounts failed: expanding mount %s %q: %v", part[0], part[1], err))
			}
		}
		if o := m.VolumeOptions; o != nil {
			var driver mount.Driver
			if o.DriverConfig != nil {
				driver = *o.DriverConfig
			}
			if err := cmp.Or(checkValues(o.Labels), checkValues(driver.Options)); err != nil {
				d.add(invalid("expanding mounts failed: expanding volume options: %v", err))
			}
		}
	}
	if labels.Parse(c.Labels).LabelTemplates {
		if err := checkValues(c.Labels); err != nil {
			d.add(invalid("expanding container labels failed: %v", err))
		}
	}
}

// checkValues checks the templates in the values of a map.
func checkValues(values map[string]string) error {
	for _, k := range slices.Sorted(maps.Keys(values)) {
		if err := checkExpansion(values[k]); err != nil {
			return fmt.Errorf("%q=%q: %w", k, values[k], err)
		}
	}
	return nil
}

func checkExpansion(s string) error {
	if !strings.Contains(s, "{{") {
		return nil
	}
	t, err := template.ForTask(s)
	if err != nil {
		return err
	}
	return t.Check()
}

// checkPayloadTemplate returns an error if no node can expand the template of a secret or config.
func checkPayloadTemplate(driver *swarm.Driver, data []byte) error {
	if driver == nil {
		return nil
	}
	if driver.Name != template.Driver {
		return invalid("unrecognized template type: %q (there is %s)", driver.Name, template.Driver)
	}
	if len(driver.Options) > 0 {
		return invalid("the template driver %s has no options", driver.Name)
	}
	t, err := template.ForPayload(string(data), template.Sources{})
	if err == nil {
		err = t.Check()
	}
	if err != nil {
		return invalid("the template cannot be filled in: %v", err)
	}
	return nil
}
