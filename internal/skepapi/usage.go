package skepapi

import (
	"encoding/json"
	"math"
	"strconv"
	"time"
)

// Usage is the answer of GET /skep/usage: what nodes, tasks and containers have used. All series have
// the same length and begin at From, with one value for each Step seconds, oldest first.
type Usage struct {
	From  time.Time
	Step  int
	Nodes []NodeUsage
	Tasks []TaskUsage
	// Containers has the containers of the host that answers, tasks included.
	Containers []ContainerUsage
}

// NodeUsage is the use of resources of a host.
type NodeUsage struct {
	ID string
	Measured
}

// TaskUsage is the use of resources of a task. Restarts is how often the containers in its slot, or on
// its node for a global service, have ended by themselves within the last hour.
type TaskUsage struct {
	ID, ServiceID, NodeID string
	Measured
	Restarts int
}

// ContainerUsage is the use of resources of a container.
type ContainerUsage struct {
	ID string
	Measured
}

// Measured has the CPU in cores, the memory in bytes and the network traffic in bytes a second.
type Measured struct{ CPU, Memory, Received, Sent Series }

// Series is a list of measured values. Unknown ones are NaN, and null in JSON.
type Series []float32

// Last returns the last value. If it is unknown or there is none, known is false.
func (s Series) Last() (value float64, known bool) {
	if len(s) == 0 || s[len(s)-1] != s[len(s)-1] { // only NaN differs from itself
		return 0, false
	}
	return float64(s[len(s)-1]), true
}

// digits is the number of significant digits in JSON. Only counts are measured with more.
const digits = 4

// MarshalJSON implements json.Marshaler.
func (s Series) MarshalJSON() ([]byte, error) {
	b := make([]byte, 0, 2+8*len(s))
	b = append(b, '[')
	for i, v := range s {
		if i > 0 {
			b = append(b, ',')
		}
		if v != v { // NaN
			b = append(b, "null"...)
		} else if v < 1e6 && v == float32(int32(v)) {
			b = strconv.AppendInt(b, int64(v), 10)
		} else {
			b = strconv.AppendFloat(b, float64(v), 'g', digits, 32)
		}
	}
	return append(b, ']'), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *Series) UnmarshalJSON(b []byte) error {
	var values []*float32
	if err := json.Unmarshal(b, &values); err != nil {
		return err
	}
	*s = make(Series, len(values))
	for i, v := range values {
		(*s)[i] = float32(math.NaN())
		if v != nil {
			(*s)[i] = *v
		}
	}
	return nil
}

// UsageQuery selects what Usage contains: the last hour of the listed objects, or, if there are none,
// the last value of everything.
type UsageQuery struct {
	Services, Tasks, Nodes []string `json:",omitempty"`
	Containers             []string `json:",omitempty"`
}

// All reports whether the query lists no objects.
func (q UsageQuery) All() bool {
	return len(q.Services)+len(q.Tasks)+len(q.Nodes)+len(q.Containers) == 0
}
