// Package crawl requests the scripts, style sheets and links of a page as a polite crawler does: by GET, without
// cookies and queries, and only where the site does not object. It judges nothing.
package crawl

import (
	"bytes"
	"cmp"
	"context"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/gatewayapi/visit"
)

// atOnce is the number of concurrent requests, which is that of a browser.
const atOnce = 6

// Transport carries the requests for one page, which are several if it redirects.
type Transport interface {
	http.RoundTripper
	// Outcome returns what the responses do not show. It is called after the last one is closed.
	Outcome() Outcome
}

// Outcome is what a Transport knows of a page.
type Outcome struct {
	// Skipped means that the last request was not sent, since it is none of the crawl's business.
	Skipped bool
	// Guarded is feed.Visit.Guarded, and End replaces feed.Visit.End unless it is empty.
	Guarded bool
	End     feed.VisitEnd
}

// Crawler crawls one page.
type Crawler struct {
	// Transport returns a new transport for each page.
	Transport func(feed.PageKind) Transport
	// Only is feed.SiteCheck.Pages.
	Only []string

	page   *document
	robots robots
}

// Run crawls from the first page of a site.
func (c *Crawler) Run(ctx context.Context, first visit.Response, body []byte) *feed.Crawl {
	if !succeeded(first.Visit) || !isHTML(first.Header) {
		return &feed.Crawl{}
	}

	c.page = parse(first.URL, first.Header, body)
	pages := c.requestPages(ctx)
	excluded := slices.ContainsFunc(c.page.assets, func(u *url.URL) bool { return !c.robots.allow(u) })

	return &feed.Crawl{Pages: pages, Excluded: excluded || c.page.queriesAssets}
}

// requestPages returns feed.Crawl.Pages.
func (c *Crawler) requestPages(ctx context.Context) []feed.Page {
	if len(c.page.assets)+len(c.page.links)+len(c.Only) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, feed.CrawlTime)
	defer cancel()

	if file, readable := c.readRobots(ctx); !readable {
		return []feed.Page{file}
	}

	assets := c.allowed(c.page.assets)
	pages := pagesOf(assets[:min(len(assets), feed.MaxAssets)], feed.PageAsset)
	if len(c.Only) == 0 {
		links := choose(c.allowed(c.page.links), feed.MaxLinks)
		return c.requestAll(ctx, append(pages, pagesOf(links, feed.PageLink)...), atOnce)
	}

	// These have failed before. One at a time, none waits for a worker of the site that another one occupies.
	named := slices.DeleteFunc(c.named(), func(u *url.URL) bool {
		return slices.ContainsFunc(pages, func(p feed.Page) bool { return p.URL == u.String() })
	})

	return append(c.requestAll(ctx, pages, atOnce), c.requestAll(ctx, pagesOf(named, feed.PageLink), 1)...)
}

// readRobots sets c.robots, and reports whether the site has said what it allows. Only a file that does not exist
// allows everything.
func (c *Crawler) readRobots(ctx context.Context) (file feed.Page, readable bool) {
	var text bytes.Buffer
	file = feed.Page{URL: c.page.url.ResolveReference(&url.URL{Path: robotsPath}).String(), Kind: feed.PageRobots}
	c.request(ctx, &file, visit.Client{Body: &text, Accept: "text/plain,*/*;q=0.8"})

	if succeeded(file.Visit) {
		c.robots = parseRobots(text.String())
		return file, true
	}

	absent := file.Status == http.StatusNotFound || file.Status == http.StatusGone
	return file, absent && file.End == feed.VisitComplete
}

// named returns the URLs of c.Only that may be requested.
func (c *Crawler) named() (urls []*url.URL) {
	for _, location := range c.Only[:min(len(c.Only), feed.MaxLinks+feed.MaxAssets)] {
		if u := c.page.resolve(location); u != nil {
			urls = append(urls, u)
		}
	}

	return c.allowed(urls)
}

// allowed returns the URLs that may be requested.
func (c *Crawler) allowed(urls []*url.URL) []*url.URL {
	return slices.DeleteFunc(slices.Clone(urls), func(u *url.URL) bool { return !c.allows(u) })
}

func (c *Crawler) allows(u *url.URL) bool {
	isPlain := c.page.isOnSite(u) && !hasQuery(u)
	return isPlain && !c.page.excludes(u) && c.robots.allow(u)
}

// follows reports whether the target of a redirect may be requested. After a cookie it may not, since a site that does
// not get that back may redirect for ever.
func (c *Crawler) follows(next *http.Request) bool {
	redirect := next.Response.Header
	return c.allows(next.URL) && redirect["Set-Cookie"] == nil && !forbidsLinks(redirect.Values("X-Robots-Tag")...)
}

// requestAll requests pages, and returns those that their transports have not skipped.
func (c *Crawler) requestAll(ctx context.Context, pages []feed.Page, concurrency int) []feed.Page {
	var requests sync.WaitGroup
	slots := make(chan struct{}, concurrency)

	for i := range pages {
		slots <- struct{}{}
		requests.Go(func() {
			defer func() { <-slots }()

			var client visit.Client
			if pages[i].Kind == feed.PageAsset {
				client.Accept = "*/*"
			}
			c.request(ctx, &pages[i], client)
		})
	}
	requests.Wait()

	return slices.DeleteFunc(pages, func(p feed.Page) bool { return p.URL == "" })
}

// request fills in the result of a page. It clears the page if its transport has skipped it.
func (c *Crawler) request(crawl context.Context, page *feed.Page, client visit.Client) {
	if crawl.Err() != nil {
		return
	}

	ctx, cancel := context.WithTimeout(crawl, feed.PageTime)
	defer cancel()

	transport := c.Transport(page.Kind)
	client.Transport, client.Follows = transport, c.follows
	resp := client.Get(ctx, page.URL)

	switch outcome := transport.Outcome(); {
	case outcome.Skipped:
		*page = feed.Page{}
	case crawl.Err() == nil:
		page.Visit, page.HTML = resp.Visit, isHTML(resp.Header)
		page.End, page.Guarded = cmp.Or(outcome.End, resp.End), outcome.Guarded
	}
}

func pagesOf(urls []*url.URL, kind feed.PageKind) (pages []feed.Page) {
	for _, u := range urls {
		pages = append(pages, feed.Page{URL: u.String(), Kind: kind})
	}

	return pages
}

func succeeded(v feed.Visit) bool { return v.End == feed.VisitComplete && v.Status/100 == 2 }

func isHTML(h http.Header) bool {
	media, _, _ := mime.ParseMediaType(h.Get("Content-Type")) // an invalid type is no HTML
	return media == "text/html" || media == "application/xhtml+xml"
}
