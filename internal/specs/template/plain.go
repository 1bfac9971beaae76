package template

import (
	"regexp"
	"strings"
)

var (
	plainPlaceholder = regexp.MustCompile(`\{\{ *\.(Service\.(ID|Name)|Node\.(ID|Hostname|Platform\.\w+)|Task\.(ID|Name|Slot)) *\}\}`)
	leadingName      = regexp.MustCompile(`^\{\{ *\.(Service|Task)\.Name *\}\}`)
)

// Plain reports whether a text has only placeholders for names, ids and slots. These read no labels and call no functions.
func Plain(text string) bool {
	return !strings.Contains(plainPlaceholder.ReplaceAllString(text, ""), "{{")
}

// WithServiceName returns a text with name in place of a placeholder at its start that begins with the service's name.
func WithServiceName(text, name string) string {
	return leadingName.ReplaceAllLiteralString(text, name)
}
