package cluster

import (
	"math"
	"net/netip"
)

// FreeAddresses returns how many addresses of a range are left if some are used, up to the limit of 64 bits.
func FreeAddresses(in netip.Prefix, used uint64) uint64 {
	bits := in.Addr().BitLen() - in.Bits()
	if bits > 64 || bits == 64 && used == 0 {
		return math.MaxUint64
	}
	return 1<<bits - used // with 64 bits the shift gives 0, and the difference wraps to the right number
}
