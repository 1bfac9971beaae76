package revision

import (
	"regexp"
	"strings"
)

// IsRegistryOutage reports whether an error is a temporary failure of a registry. Such errors arrive as text, from
// BuildKit or from the node that pulls, and are classified when they are recorded: see
// cluster.FailedUnreachable.
func IsRegistryOutage(text string) bool {
	const pattern = `(?i)(/v2/|registry|resolve|pull|fetch|authoriz|No such image).*(\b429 too many|toomanyrequests|\b50[0234] [a-z]+ [a-z]|` +
		`connection (refused|reset)|timeout|unexpected EOF|": EOF|server misbehaving|no such host|no route to host|` +
		`network is unreachable|has not answered within|has sent nothing for)`
	// The error of a RUN quotes its command, which may have any words.
	return regexp.MustCompile(pattern).MatchString(text) && !strings.Contains(text, "did not complete successfully")
}
