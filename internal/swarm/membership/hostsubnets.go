package membership

import (
	"net/netip"
	"sync/atomic"
	"time"
)

// subnetsMaxAge is how long a node reports the same subnets without reading its routes again. They are cached because
// the node builds its Hello for each heartbeat and each acknowledgement of an assignment.
const subnetsMaxAge = 8 * time.Second

// subnetCache has the last result of Config.HostSubnets.
type subnetCache struct{ last atomic.Pointer[subnetsAt] }

type subnetsAt struct {
	subnets []netip.Prefix
	at      time.Time
}

// get returns the host's subnets, or the last known ones if they cannot be read.
func (c *subnetCache) get(cfg *Config) []netip.Prefix {
	last := c.last.Load()
	if last != nil && time.Since(last.at) < subnetsMaxAge {
		return last.subnets
	}
	subnets, err := cfg.HostSubnets()
	if err != nil && last != nil {
		subnets = last.subnets
	}
	c.last.Store(&subnetsAt{subnets, time.Now()})
	return subnets
}
