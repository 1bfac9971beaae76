package cluster

// Only two releases meet in a swarm, this one and the one before, and only during an upgrade. A release is known by the
// newest format of the replicated state that it reads.
//
// A node of an earlier release keeps its session and its containers, but gets no work. Managers of an earlier release
// are upgraded all at once, and package migrations then converts their state.
const (
	CurrentRelease, CurrentFormat   = "1.5", 18
	PreviousRelease, PreviousFormat = "1.4", 17
)

// TooOld reports whether the node last connected with a release before PreviousRelease.
func (n *Node) TooOld() bool { return n.ReadsBelow(PreviousFormat) }

// ReadsBelow reports whether the node last connected with a release that does not read a format. It is false for a node
// that has never connected.
func (n *Node) ReadsBelow(format uint32) bool {
	return n.SupportedFormat != 0 && n.SupportedFormat < format
}
