package gateways

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	// maxNamedPages is how many pages of a site a revision names.
	maxNamedPages = 3
	// linkPause is the least time between two attempts at pages that fail.
	linkPause = time.Second
)

// linkExam compares the links, scripts and style sheets of a new task's first page with the running version. It does no
// I/O. The zero value is ready for the first crawl.
type linkExam struct {
	pages []examinedPage
	// oldGateway means that the gateway has not crawled, since it is of 1.4.
	oldGateway bool
	excluded   bool // see feed.Crawl.Excluded
}

// examinedPage is the last answer of the new task for a page.
type examinedPage struct {
	feed.Page
	// worse and noWorse count the errors in a row, by the answer of the running version.
	worse, noWorse int
}

// isSuspect reports whether the page has to be requested again. One error of the running version may be chance, so it
// excuses the page only the second time.
func (p examinedPage) isSuspect() bool { return p.End == "" || hasError(p.Page) && p.noWorse < 2 }

// hasError reports whether visitors get a server error for a page, or lack a script or style sheet.
func hasError(p feed.Page) bool {
	answer := Answer{Visit: p.Visit}

	switch {
	case p.End == "":
		return false
	case p.Kind == feed.PageAsset && p.End == feed.VisitComplete && p.Status < http.StatusInternalServerError:
		return p.Status == http.StatusNotFound || isPage(p.Visit) && p.HTML
	}

	return answer.Grade() <= Broken && !answer.refusesHost()
}

// describe says what is wrong with a page.
func describe(p feed.Page) string {
	answer := Answer{URL: sanitize.Line(p.URL), Visit: p.Visit}

	switch {
	case p.End == "":
		return answer.URL + " was not checked, since the other pages took too long"
	case p.End == feed.VisitClosed:
		return answer.URL + " refuses connections"
	case p.End == feed.VisitLeft:
		return answer.URL + " redirects to a place that the check does not follow"
	case p.Kind == feed.PageAsset && isPage(p.Visit):
		return answer.URL + ", which the first page needs, answers with a web page"
	case p.Kind == feed.PageAsset:
		return answer.URL + ", which the first page needs, " + answer.Symptom()
	}

	return answer.String()
}

// suspects returns the URLs of the pages that have to be requested again.
func (l *linkExam) suspects() (urls []string) {
	for _, p := range l.pages {
		if p.isSuspect() {
			urls = append(urls, p.URL)
		}
	}

	return urls
}

// next returns feed.SiteCheck.Pages for the next attempt at the new task. While robots.txt could not be read, no links
// have been chosen.
func (l *linkExam) next() []string {
	if slices.ContainsFunc(l.pages, func(p examinedPage) bool { return p.Kind == feed.PageRobots }) {
		return nil
	}

	return l.suspects()
}

// pause returns the least time before the next attempt.
func (l *linkExam) pause() time.Duration {
	if slices.ContainsFunc(l.pages, func(p examinedPage) bool { return p.worse > 1 }) {
		return linkPause
	}

	return 0
}

// note adds the crawl of the new task. A suspect that it lacks may no longer be requested, and is dropped.
func (l *linkExam) note(answer Answer) {
	l.oldGateway = answer.Crawl == nil
	if l.oldGateway {
		l.pages = nil
		return
	}

	l.excluded = answer.Crawl.Excluded
	crawled := answer.Crawl.Pages[:min(len(answer.Crawl.Pages), 2*(feed.MaxLinks+feed.MaxAssets))]
	earlier := l.pages
	l.pages = slices.DeleteFunc(slices.Clone(earlier), func(p examinedPage) bool {
		again := slices.ContainsFunc(crawled, func(now feed.Page) bool { return now.URL == p.URL })
		return again || p.isSuspect()
	})

	for _, now := range crawled {
		p := examinedPage{Page: now}
		at := slices.IndexFunc(earlier, func(e examinedPage) bool { return e.URL == now.URL })
		if at >= 0 && (now.End == "" || hasError(now)) {
			p.worse, p.noWorse = earlier[at].worse, earlier[at].noWorse
		}
		l.pages = append(l.pages, p)
	}
}

// firstError describes a page for which the running version has to be asked, or returns "".
func (l *linkExam) firstError() string {
	for _, p := range l.pages {
		if p.isSuspect() && p.End != "" {
			return describe(p.Page)
		}
	}

	return ""
}

// compare adds the answers of the running version.
func (l *linkExam) compare(running []feed.Page) {
	for i := range l.pages {
		p := &l.pages[i]
		at := slices.IndexFunc(running, func(r feed.Page) bool { return r.URL == p.URL })
		hadRobots := p.Kind == feed.PageRobots && at < 0 && len(running) > 0 // or it would not have been crawled
		wasNamed := at >= 0 && running[at].Kind == feed.PageAsset            // so it replaces no other asset

		switch {
		case !p.isSuspect() || p.End == "":
		case at >= 0 && running[at].End == "": // its crawl has had no time for the page
		case at >= 0 && answers(running[at], p.Page), !wasNamed && l.replacesAsset(p.Page, running), hadRobots:
			p.worse, p.noWorse = p.worse+1, 0
		case at >= 0 && running[at].End == feed.VisitUnanswered: // each further request could occupy one of its workers
			p.worse, p.noWorse = 0, 2
		default:
			p.worse, p.noWorse = 0, p.noWorse+1
		}
	}
}

// answers reports whether the running version does better with a page for which the new one has an error.
func answers(running, next feed.Page) bool {
	running.Kind = next.Kind
	grade := Answer{Visit: running.Visit}.Grade()

	switch {
	case running.End == "", hasError(running):
		return false
	case next.Took >= feed.PageTime && running.Took > feed.PageTime/2: // the page is slow in both
		return false
	case next.Kind == feed.PageRobots: // it need not exist
		return grade == Works || running.Status == http.StatusNotFound
	}

	return grade == Works
}

// replacesAsset reports whether an asset takes the place of one that the running version serves, as a bundle does whose
// name has a hash: that has the same type, and the new page no longer names it. Another new asset may be
// served by a proxy before the gateway.
func (l *linkExam) replacesAsset(next feed.Page, running []feed.Page) bool {
	return next.Kind == feed.PageAsset && slices.ContainsFunc(running, func(old feed.Page) bool {
		alike := old.Kind == feed.PageAsset && path.Ext(old.URL) == path.Ext(next.URL)
		stays := slices.ContainsFunc(l.pages, func(p examinedPage) bool { return p.URL == old.URL })

		return alike && !stays && answers(old, next)
	})
}

// result returns the result after some time. A page fails the task only if it was worse twice in a row, and one without
// a result stops holding it up after CheckLimit.
func (l *linkExam) result(elapsed time.Duration) result {
	for _, p := range l.pages {
		if p.worse > 1 && p.End != "" {
			return result{failed, describe(p.Page) + ", unlike the running version", CheckLimit}
		}
	}

	for _, p := range l.pages {
		if p.worse > 0 || p.isSuspect() && elapsed < CheckLimit {
			return result{unknown, describe(p.Page), unknownLimit}
		}
	}

	return result{outcome: passed}
}

// record returns the record of the crawl of a task.
func (l *linkExam) record(t *cluster.Task) crawlRecord {
	r := crawlRecord{task: t.ID, version: t.SpecVersion, at: time.Now()}
	if l.oldGateway {
		r.warnings = []string{"its links were not checked, since the gateway has not been upgraded yet"}
	}
	if l.excluded {
		r.warnings = []string{"some of its scripts and style sheets were not checked, since they need a query, " +
			"or robots.txt excludes them for the user agent " + feed.CheckAgent}
	}

	for _, p := range l.pages {
		r.pages = append(r.pages, p.Page)

		switch {
		case p.Kind == feed.PageRobots:
			r.warnings = append(r.warnings, "its links were not checked, since "+describe(p.Page))
		case p.End == "", hasError(p.Page) && !p.Guarded:
			r.warnings = append(r.warnings, describe(p.Page))
		}
	}

	if more := len(r.warnings) - maxNamedPages; more > 0 {
		rest := fmt.Sprintf("%d more of its pages fail or were not checked", more)
		r.warnings = append(r.warnings[:maxNamedPages], rest)
	}

	return r
}

// CheckPages implements Prober. The crawl with which a task has just been admitted is not repeated.
func (c *Checker) CheckPages(ctx context.Context, serviceID string) []string {
	v := c.calls.Store.View()
	t, err := oldestServing(v, serviceID)
	if err != nil {
		return []string{"its links were not checked: " + err.Error()}
	}

	last := c.findings.of(serviceID).crawl
	if last.version == t.SpecVersion && time.Since(last.at) < CheckLimit {
		return last.warnings
	}

	if err := c.crawlServing(ctx, v, t); err != nil {
		return []string{"its links were not checked: " + err.Error()}
	}

	return c.findings.of(serviceID).crawl.warnings
}

// crawlServing crawls a task that has visitors, and records that unless its first page fails.
func (c *Checker) crawlServing(ctx context.Context, v store.View, t *cluster.Task) error {
	answer, err := c.checkTask(ctx, v, siteRequest{task: t, crawl: true})
	if err != nil {
		return err
	}
	if answer.Grade() <= Broken {
		return errors.New(answer.String())
	}

	var links linkExam
	links.note(answer)
	c.findings.setCrawl(t.ServiceID, links.record(t))

	return nil
}
