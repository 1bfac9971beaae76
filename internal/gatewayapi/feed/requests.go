package feed

import "time"

// CallRequests is the call of the Leader by which a gateway sends a RequestReport in each ReportInterval, also if it is
// idle. The answer is a RequestAnswer.
const (
	CallRequests   = "requests"
	ReportInterval = 10 * time.Second
)

// MaxReported is the maximum number of services in a RequestReport.
const MaxReported = 200

// RequestReport has the requests that have ended since the last report, by the id of their service.
type RequestReport struct {
	ID       uint64 // random, so that the leader counts a repeated call once
	Services map[string]Requests
	// Pages has the news of pages, of which there are at most MaxReportedPages.
	Pages []PageResult `json:",omitempty"`
	// Dropped is how many rounds of reports the leader has not taken since the last that it has.
	Dropped uint32 `json:",omitempty"`
	// Regular is set by the gateways that also report while they are idle, which those of 1.4 do not.
	Regular bool `json:",omitempty"`
}

// RequestAnswer is the answer to a RequestReport.
type RequestAnswer struct {
	// Broken has the keys of the pages that the swarm knows as broken, by the id of their service.
	Broken map[string][]string `json:",omitempty"`
}

// MaxBrokenPages is the maximum number of pages of one service in a RequestReport and in a RequestAnswer, and
// MaxReportedPages that of all pages in a RequestReport.
const (
	MaxBrokenPages   = 8
	MaxReportedPages = 40
)

// PageResult says that a page has worked and now fails for all its clients, or that a broken one works again.
type PageResult struct {
	Service string // its id
	// Key identifies the page in all gateways.
	Key string
	// Works means that the last answer was good. The other fields are then zero.
	Works bool `json:",omitempty"`
	// Name has the method and the pattern of the path. Task has given the last error, with Status.
	Name, Task string `json:",omitempty"`
	Status     int    `json:",omitempty"`
}

// DurationBounds are the upper bounds of the histogram of durations, in seconds. Gateways and leaders of different
// versions must agree on them.
var DurationBounds = [...]float64{0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30}

// Requests counts requests by the class of their status and by their duration.
type Requests struct {
	Classes   [5]uint32                       // 1xx to 5xx
	Durations [len(DurationBounds) + 1]uint32 // the last counts those above all bounds
	// Left is the part of 4xx whose clients did not wait for an answer.
	Left uint32 `json:",omitempty"`
	// Cut were open when their task or gateway stopped, or when their task's node went down.
	Cut uint32 `json:",omitempty"`
	Judged
}

// Summary returns the number of requests, those with a status of 4xx whose clients waited for it, and those that have
// failed in any way. p95Seconds is the first of DurationBounds within which 95 % have ended, or else the last one; it is 0
// if no request has ended.
func (r Requests) Summary() (requests, refused, failed uint32, p95Seconds float64) {
	for _, n := range r.Durations {
		requests += n
	}
	for i, below := 0, 0.0; i < len(DurationBounds) && below < 0.95*float64(requests); i++ {
		below, p95Seconds = below+float64(r.Durations[i]), DurationBounds[i]
	}
	clientErrors, serverErrors := r.Classes[3], r.Classes[4]
	failed = max(serverErrors, uint32(r.Failed)+uint32(r.Doubtful)) // those that hang or break off have no status of 5xx
	// While the site fails, the clients that left count as failures too. r.Failed alone would be too low: it has only a
	// share of each client's requests, and none that found no task.
	if siteFails := r.Failed > 0 || r.Good == 0; siteFails {
		failed = max(failed, serverErrors+r.Left)
	}
	return max(requests, failed), clientErrors - min(r.Left, clientErrors), failed, p95Seconds
}

// Judged are the requests by which a site is judged.
type Judged struct {
	// Failed got a server error, no answer or an incomplete one, and Good got any other.
	Good, Failed uint16 `json:",omitempty"`
	// Doubtful are further failures, which a single client may have provoked.
	Doubtful uint16 `json:",omitempty"`
	// Served, Lost and Slow are parts of Good; see cluster.RequestCounts.
	Served, Lost, Slow uint16 `json:",omitempty"`
}
