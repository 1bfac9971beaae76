// Package nodeapi defines the messages between managers and nodes. None of these types is replicated.
//
// Managers send each node a set of items, identified by kind and id. The first message of a session has the complete set,
// and later ones have changes. Items are derived only from the replicated state. They may be outdated, but never
// contradict each other.
package nodeapi
