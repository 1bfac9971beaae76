package feed

import (
	"crypto/sha256"
	"encoding/hex"
)

// SiteCheck asks a gateway to request a URL from one task, as it would for a visitor who has passed all guards of the
// route. The task need not be a backend yet.
type SiteCheck struct {
	// ID tells the checks of a node apart. The node sets it.
	ID      uint64
	Service string
	Task    Backend
	URL     string
	// Routes is the RoutesSum of the service. If the gateway has other routes, the check ends with VisitUnreachable.
	Routes string
}

// SiteAnswer is the result of a SiteCheck.
type SiteAnswer struct {
	ID uint64
	Visit
}

// RoutesSum returns the checksum of Service.Compiled.
func RoutesSum(compiled []byte) string {
	sum := sha256.Sum256(compiled)
	return hex.EncodeToString(sum[:8])
}
