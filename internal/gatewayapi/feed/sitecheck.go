package feed

import (
	"crypto/sha256"
	"encoding/hex"
	"time"
)

// SiteCheck asks a gateway to request a URL from one task, as it would for a visitor who has passed all guards of the
// route. The task need not be a backend yet.
type SiteCheck struct {
	// ID tells the checks of a node apart. The node sets it.
	ID      uint64
	Service string
	Task    Backend
	URL     string
	// Routes is the RoutesSum of the service. If the gateway has other routes, the check ends with VisitUnreachable.
	Routes string
	// Crawl asks for Visit.Crawl: the scripts, style sheets and links of the page at URL.
	Crawl bool `json:",omitempty"`
	// Pages are the URLs that the crawl requests, one after the other. If it is empty, the gateway chooses links.
	Pages []string `json:",omitempty"`
}

// Limits of a crawl.
const (
	MaxLinks, MaxAssets = 20, 30
	// PageTime is how long each request may take, and CrawlTime how long all of them may.
	PageTime, CrawlTime = 10 * time.Second, 20 * time.Second
)

// Crawl is what a SiteCheck has found beyond the first page.
type Crawl struct {
	// Pages has the assets and links that the checked task serves. If it has robots.txt, that could not be read, and
	// nothing else was requested.
	Pages []Page `json:",omitempty"`
	// Excluded means that some assets were not requested, because of their queries or robots.txt.
	Excluded bool `json:",omitempty"`
}

// Page is a URL of a Crawl.
type Page struct {
	URL  string
	Kind PageKind
	// Visit is zero if CrawlTime was over before the request had ended.
	Visit `json:",omitzero"`
	// HTML means that the answer was a web page. Many servers send one in place of a file that they lack.
	HTML bool `json:",omitempty"`
}

// PageKind says why a Page is requested.
type PageKind string

// The kinds.
const (
	PageLink   PageKind = "link"
	PageAsset  PageKind = "asset" // a script or a style sheet
	PageRobots PageKind = "robots"
)

// SiteAnswer is the result of a SiteCheck.
type SiteAnswer struct {
	ID uint64
	Visit
}

// RoutesSum returns the checksum of Service.Compiled.
func RoutesSum(compiled []byte) string {
	sum := sha256.Sum256(compiled)
	return hex.EncodeToString(sum[:8])
}
