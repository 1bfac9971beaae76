package cluster

import "time"

// The periods of ServiceRequests. Each includes the minute that has begun.
const (
	RecentRequests = 5 * time.Minute
	RequestHistory = time.Hour
)

// ServiceRequests describes the requests that all gateways have answered for a service. Only the leader's memory has
// them, so they begin anew with another leader.
type ServiceRequests struct {
	Recent RequestSummary // in RecentRequests
	Hour   RequestSummary // in RequestHistory
}

// RequestSummary describes the requests that have ended in a period.
type RequestSummary struct {
	Count                      uint64
	ClientErrors, ServerErrors uint64 // with a status of 4xx and of 5xx
	// Median, P95 and P99 are durations that 50, 95 and 99 % of the requests did not exceed. Each is a bound
	// of the gateway's histogram, or the last bound negated if the requests took longer than that.
	Median, P95, P99 time.Duration
}

// RequestCounts are the requests by which a site is judged. Failed is the part of Requests that got a status of 5xx or
// no answer. Gateways limit what each client adds, so the counts are lower than those of a RequestSummary.
type RequestCounts struct{ Requests, Failed uint64 }

// Add adds other to c.
func (c *RequestCounts) Add(other RequestCounts) {
	c.Requests += other.Requests
	c.Failed += other.Failed
}
