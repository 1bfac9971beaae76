package route

import (
	"regexp"
	"strings"
)

var fileOption = regexp.MustCompile(`^traefik\.http\.middlewares\..*\.(usersfile|tls\.(ca|cert|key))$`)

// ReachesHost reports whether a label is an option of a middleware that names a file instead of containing PEM, or the
// address of a forwardauth that is not a service.
func ReachesHost(label, value string) bool {
	if fileOption.MatchString(strings.ToLower(label)) {
		return !strings.HasPrefix(strings.TrimSpace(value), "-----BEGIN ")
	}
	return IsAuthAddress(label) && AuthService(strings.TrimSpace(value)) == ""
}

// IsAuthAddress reports whether a label is the address of a forwardauth.
func IsAuthAddress(label string) bool {
	label = strings.ToLower(label)
	return strings.HasPrefix(label, middlewarePrefix) && strings.HasSuffix(label, ".forwardauth.address")
}
