package cluster

import (
	"regexp"
	"strconv"

	"github.com/skep-dev/skep/internal/errs"
)

// MaxPorts limits the ports that a service publishes.
const MaxPorts = 1024

var portRange = regexp.MustCompile(`(\d{1,5})-(\d{1,5})`)

// CountPorts returns the number of ports in a mapping such as 8000-8009:80-89/udp, or an error if no service may have so
// many. Clients call it before Docker's parsers, whose time grows with the square of that number.
func CountPorts(mapping string) (int, error) {
	n := 1
	for _, match := range portRange.FindAllStringSubmatch(mapping, 2) { // the published ports and the targets
		first, _ := strconv.Atoi(match[1]) // both are digits
		last, _ := strconv.Atoi(match[2])
		n = max(n, last-first+1)
	}

	if n > MaxPorts {
		return 0, errs.Invalidf("%.64s has %d ports, and a service may publish %d: to use more, attach it to the network host", mapping, n, MaxPorts)
	}

	return n, nil
}
