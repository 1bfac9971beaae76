package main

import (
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/daemon"
)

// defaultInUsage matches a default at the end of a description: "(default VALUE)" or "(default: WORDS)". Settings
// state it there if the daemon computes the value.
var defaultInUsage = regexp.MustCompile(` \(default(?:: ([^()]+)| ([^() ]+))\)$`)

// settingDefault returns the default of a setting as Markdown, or "" if it has none.
func settingDefault(s daemon.Setting) string {
	if m := defaultInUsage.FindStringSubmatch(s.Usage); m != nil {
		if words := m[1]; words != "" {
			return words
		}
		return "`" + m[2] + "`"
	}
	value := strings.Trim(s.Default, "[]")
	if value == "" || s.Key == "" && value == "false" { // --validate and --version are actions
		return ""
	}
	return "`" + value + "`"
}

// settingUsage returns the description of a setting without its default.
func settingUsage(s daemon.Setting) string { return defaultInUsage.ReplaceAllString(s.Usage, "") }
