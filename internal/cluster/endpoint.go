package cluster

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
)

// Docker's driver options for the endpoint of a container.
const (
	optIfName  = "com.docker.network.endpoint.ifname"
	optSysctls = "com.docker.network.endpoint.sysctls"
)

// OptNoHostname is a driver option of an endpoint. If it is "true", the container's hostname is no name in that network.
const OptNoHostname = "skep.endpoint.no-hostname"

// maxIfName is the longest name of an interface. It leaves one character for the temporary name
// that the interface has before it is moved into the container.
const maxIfName = 14

var (
	usableIfName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]*$`)
	// ifSetting matches a sysctl of an interface, which has the placeholder IFNAME instead of the interface's name,
	// because that is not known yet. The docker command converts the placeholder to lower case.
	ifSetting = regexp.MustCompile(`^(net\.(?:ipv4|ipv6|mpls)\.[a-z]+\.)(?:IFNAME|ifname)(\.[a-z0-9_]+)$`)
)

// EndpointOptions are options for the interface of a container in a network.
type EndpointOptions struct {
	IfName  string            // empty for the default
	Sysctls map[string]string // settings of the interface, with IFNAME for its name
}

// UsableIfName reports whether the interface of a container can have this name.
func UsableIfName(name string) bool {
	return len(name) <= maxIfName && usableIfName.MatchString(name) && name != "lo"
}

// ReadEndpointOptions parses the driver options of an endpoint. Unknown options are ignored, since
// they may be for other drivers.
func ReadEndpointOptions(opts map[string]string) (o EndpointOptions, err error) {
	for _, name := range slices.Sorted(maps.Keys(opts)) {
		switch value := opts[name]; name {
		case optIfName:
			if !UsableIfName(value) {
				return o, errs.Invalidf("invalid %s: %q", name, value)
			}
			o.IfName = value
		case optSysctls:
			o.Sysctls = map[string]string{}
			for _, set := range strings.Split(value, ",") {
				key, to, ok := strings.Cut(set, "=")
				if !ok || !ifSetting.MatchString(key) {
					return o, errs.Invalidf("invalid %s: %q is not of the form net.X.Y.IFNAME.Z=VALUE", name, set)
				}
				o.Sysctls[ifSetting.ReplaceAllString(key, "${1}IFNAME$2")] = to
			}
		}
	}
	return o, nil
}
