// Package inbound bounds input from other hosts and clients: how many connections wait at once, how
// long a message or a field may be, how often a peer may call. dispatch, gossip and httpapi have the
// tables of their own limits.
package inbound
