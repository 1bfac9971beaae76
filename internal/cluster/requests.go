package cluster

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
}

// Add adds other to c.
func (c *RequestCounts) Add(other RequestCounts) {
	c.Requests += other.Requests
	c.Failed += other.Failed
	c.Served += other.Served
	c.Lost += other.Lost
	c.Slow += other.Slow
	c.Doubtful += other.Doubtful
}

// GoodVisit is the best that the checks of a site have found since it got its URL. Its ID is that of the service.
type GoodVisit struct {
	ID string
	Meta
	URL string
	// Quick means that the page came within a second, and Certified that its certificate was valid.
	Quick, Certified bool `json:",omitempty"`
}
