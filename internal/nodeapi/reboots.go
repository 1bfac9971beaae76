package nodeapi

// RebootOrder tells a node to end one boot of its host, so that repeating it does no harm.
type RebootOrder struct{ NodeID, BootID string }
