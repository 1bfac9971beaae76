package cluster

import "time"

// RequestCounts are the requests by which a site is judged. Gateways limit what each client adds, so the counts are
// lower than those of a RequestSummary.
type RequestCounts struct {
	// Failed is the part of Requests that got a status of 5xx, no answer or an incomplete one.
	Requests, Failed uint64
	// Of the others, Served got a page, Lost a redirect or a refusal in place of a page that was served before, and Slow
	// waited five seconds or more.
	Served, Lost, Slow uint64 `json:",omitempty"`
	// Doubtful are failures beyond Requests, which a single client may have provoked.
	Doubtful uint64 `json:",omitempty"`
	// Incomplete means that requests of the period are unknown, because a gateway has not reported them to this leader.
	// The counts are then a lower bound, and no failure among them is no evidence of success.
	Incomplete bool `json:",omitempty"`
}

// Add adds other to c.
func (c *RequestCounts) Add(other RequestCounts) {
	c.Requests += other.Requests
	c.Failed += other.Failed
	c.Served += other.Served
	c.Lost += other.Lost
	c.Slow += other.Slow
	c.Doubtful += other.Doubtful
	c.Incomplete = c.Incomplete || other.Incomplete
}

// BrokenPages are the pages of a site that have worked, and now fail for all their clients. They are stored, since no
// other memory outlasts a reboot. The ID is that of the service.
type BrokenPages struct {
	ID string
	Meta
	// Version identifies what the tasks ran when the pages failed.
	Version string
	Pages   []BrokenPage // the oldest first
}

// BrokenPage is one of BrokenPages.
type BrokenPage struct {
	// Key is the hash by which gateways recognize the page's requests, and Name has their method and the pattern of
	// their path.
	Key, Name string
	Status    int
	Since     time.Time
}

// GoodVisit is the best that the checks of a site have found since it got its URL. Its ID is that of the service.
type GoodVisit struct {
	ID string
	Meta
	URL string
	// Quick means that the page came within a second, and Certified that its certificate was valid.
	Quick, Certified bool `json:",omitempty"`
}
