package skepapi

// Probe asks a node to exchange test packets with other nodes in the swarm's networks. The others
// must be asked at the same time.
type Probe struct {
	Run  string // random id, the same for all nodes
	Node string // node to which this request is sent
	To   []ProbeTarget
	// Services also tests the services of the node's networks, from the network namespace of
	// containers.
	Services bool
}

// ProbeTarget is another node, and the size of the packets to it. 0 is the largest size that
// containers can send.
type ProbeTarget struct {
	Node  string
	Sizes []int
}

// Limits of a Probe.
const (
	MaxProbed     = 32 // nodes
	MaxProbeSizes = 16
)

// Probed is the result of a node.
type Probed struct {
	Sent, Heard []ProbePath
	// Unreachable has the nodes that did not accept TCP connections at their DataAddr, and the errors.
	Unreachable map[string]string `json:"Deaf"`
	Services    []ServiceProbe
}

// ProbePath has the packets that were exchanged with a node in one network.
type ProbePath struct {
	Node, Network string
	Encrypted     bool
	Sizes         []int // of packets with a correct checksum
	// Offload means that a packet had a checksum that the hardware should have completed.
	Offload bool
}

// ServiceProbe is the result for one service. Empty fields mean that it works.
type ServiceProbe struct {
	Network, Service string
	Name             string // error of its DNS name
	Address          string // error of its address
}
