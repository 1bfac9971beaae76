package network

import (
	"net/netip"
	"testing"
)

func TestTheNetworkWithTheOwnStacksNameIsSearchedFirst(t *testing.T) {
	s := &sandbox{}
	for _, network := range []string{"edge", "prod_default", "bank_default"} {
		s.Endpoints = append(s.Endpoints, endpoint{Endpoint: Endpoint{NetworkID: network, NetworkName: network}})
	}

	for _, c := range []struct{ name, ownIn, first string }{
		{"api", "prod_default", "prod_default"},
		{"tasks.api", "prod_default", "prod_default"},
		{"my_api", "bank_default", "bank_default"},
		{"api", "", "edge"},
		{"bank_db", "prod_default", "bank_default"}, // an alias does not hide another stack's service
	} {
		order := s.searchOrder(c.name, func(network, name string, _ netip.Addr) bool { return network == c.ownIn && name == c.name })
		if len(order) != len(s.Endpoints) || order[0].NetworkName != c.first {
			t.Errorf("%s: %d networks, first %s; want %s", c.name, len(order), order[0].NetworkName, c.first)
		}
	}
}
