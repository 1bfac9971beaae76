package daemon

import (
	"strconv"
	"strings"
)

// applyFeatures applies the values of --feature, and reports whether it knows them all.
func (c *Config) applyFeatures(values []string) (known bool) {
	known = true
	for _, v := range values {
		name, value, _ := strings.Cut(v, "=")
		switch on, err := strconv.ParseBool(value); {
		case name != "cdi" || err != nil:
			known = false
		case !on:
			c.CDIDirs = nil
		}
	}
	return known
}
