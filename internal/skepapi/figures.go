package skepapi

import "time"

// FigureAge is how long a node keeps its figures.
const FigureAge = 7 * 24 * time.Hour

// Figures is the answer of GET /skep/figures. All series begin at From, and have a value for each Step seconds.
type Figures struct {
	From   time.Time
	Step   int
	Series []FigureSeries
	// Missing has the names of the nodes that have not answered.
	Missing []string `json:",omitempty"`
}

// FigureSeries is what a service has used on a node, and the requests that this node's gateway has got for it. If Service
// is empty, it is what the whole node has used.
type FigureSeries struct {
	Service, Node string
	// Refused is the part of Requests with a status of 4xx, and Failed that with a server error or no complete answer.
	Requests, Refused, Failed Series
	// Seconds is the time within which 95 % of the requests of ten seconds were answered, as a mean over the requests.
	Seconds Series
	// CPU is the mean in cores, and Memory the peak in bytes.
	CPU, Memory Series
}
