package daemon

import (
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// labels returns the engine's labels by their keys.
func (c *Config) labels() map[string]string {
	all := map[string]string{}
	for _, l := range c.Labels {
		key, value, _ := strings.Cut(l, "=")
		all[key] = value
	}
	return all
}

// checkLabels returns an error if one of skep's own engine labels is invalid.
func checkLabels(engine map[string]string) error {
	if err := labels.Check(labels.Engine, engine, nil); err != nil {
		return err
	}
	return labels.Parse(engine).Err(labels.Allow)
}
