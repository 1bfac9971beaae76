package nft

import "net/netip"

// DNSPort is the port of name servers, which stays open at link-local addresses.
const DNSPort = 53

// LinkLocalOf returns the prefix of the link-local addresses of IP4 or IP6.
func LinkLocalOf(f Family) netip.Prefix {
	if f == IP6 {
		return LinkLocal
	}

	return netip.MustParsePrefix("169.254.0.0/16")
}
