package cluster

import (
	"math"
	"net/netip"
)

// FreeAddresses returns the number of addresses in a prefix minus used, or math.MaxUint64 if that does not fit.
func FreeAddresses(in netip.Prefix, used uint64) uint64 {
	bits := in.Addr().BitLen() - in.Bits()
	if bits > 64 || bits == 64 && used == 0 {
		return math.MaxUint64
	}
	return 1<<bits - used // with 64 bits the shift gives 0, and the difference wraps to the right number
}
