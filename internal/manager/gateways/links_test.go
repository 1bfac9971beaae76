package gateways

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// crawled returns a page with a status. The status 0 stands for a request that has timed out.
func crawled(location string, status int) feed.Page {
	p := feed.Page{URL: location, Kind: feed.PageLink, Visit: feed.Visit{End: feed.VisitComplete, Status: status}}
	if strings.HasSuffix(location, ".js") {
		p.Kind = feed.PageAsset
	}
	if status == 0 {
		p.End, p.Took = feed.VisitUnanswered, feed.PageTime
	}

	return p
}

func TestAPageFailsAVersionOnlyIfItIsWorse(t *testing.T) {
	type pages = []feed.Page
	slow, cut := crawled("/a", 200), crawled("/a", 200)
	fallback := crawled("/js/b.js", 200)
	slow.Took = feed.PageTime - time.Second
	fallback.HTML = true
	cut.End = feed.VisitTruncated

	for name, c := range map[string]struct {
		next, running pages
		want          outcome
		named         bool
	}{
		"works":            {pages{crawled("/a", 200)}, nil, passed, false},
		"is gone":          {pages{crawled("/a", 404)}, pages{crawled("/a", 200)}, passed, false},
		"refuses":          {pages{crawled("/a", 400)}, pages{crawled("/a", 200)}, passed, false},
		"server error":     {pages{crawled("/a", 500)}, pages{crawled("/a", 200)}, failed, false},
		"breaks off":       {pages{cut}, pages{crawled("/a", 200)}, failed, false},
		"hangs":            {pages{crawled("/a", 0)}, pages{crawled("/a", 200)}, failed, false},
		"was slow before":  {pages{crawled("/a", 0)}, pages{slow}, passed, true},
		"fails in both":    {pages{crawled("/a", 500)}, pages{crawled("/a", 503)}, passed, true},
		"is new":           {pages{crawled("/a", 500)}, pages{crawled("/a", 404)}, passed, true},
		"was never seen":   {pages{crawled("/a", 500)}, nil, passed, true},
		"was not reached":  {pages{{URL: "/a"}}, nil, passed, true},
		"missing script":   {pages{crawled("/js/a.js", 404)}, pages{crawled("/js/a.js", 200)}, failed, false},
		"missing new hash": {pages{crawled("/js/b.js", 404)}, pages{crawled("/js/a.js", 200)}, failed, false},
		"a page for it":    {pages{fallback}, pages{crawled("/js/a.js", 200)}, failed, false},
		"missing in both":  {pages{crawled("/js/b.js", 404)}, pages{crawled("/js/a.js", 404)}, passed, true},
		"another folder":   {pages{crawled("/app/b.js", 404)}, pages{crawled("/js/a.js", 200)}, failed, false},
		"missing beside a new hash": {
			pages{crawled("/js/b.js", 200), crawled("/js/dead.js", 404)},
			pages{crawled("/js/a.js", 200), crawled("/js/dead.js", 404)}, passed, true,
		},
		"additional script": {
			pages{crawled("/js/a.js", 200), crawled("/js/b.js", 404)}, pages{crawled("/js/a.js", 200)}, passed, true,
		},
	} {
		var l linkExam
		for range 2 {
			l.note(Answer{Visit: feed.Visit{Crawl: &feed.Crawl{Pages: c.next}}})
			l.compare(c.running)
		}

		got := l.result(CheckLimit).outcome
		named := got == passed && len(l.record(&cluster.Task{}).warnings) > 0
		if got != c.want || named != c.named {
			t.Errorf("%s: the outcome is %d, and it is named: %v", name, got, named)
		}
	}
}

func TestOneErrorOfEitherVersionDecidesNothing(t *testing.T) {
	for name, c := range map[string]struct {
		next, running []int
		want          []outcome
	}{
		"the new one warms up":       {[]int{500, 200}, []int{200, 200}, []outcome{unknown, passed}},
		"the running one fails once": {[]int{500, 500, 500}, []int{500, 200, 200}, []outcome{unknown, unknown, failed}},
	} {
		var l linkExam
		var got []outcome
		for i := range c.next {
			l.note(Answer{Visit: feed.Visit{Crawl: &feed.Crawl{Pages: []feed.Page{crawled("/a", c.next[i])}}}})
			l.compare([]feed.Page{crawled("/a", c.running[i])})
			got = append(got, l.result(0).outcome)
		}

		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestLinksThatAGatewayOfThePreviousReleaseSkipsAreNamed(t *testing.T) {
	var l linkExam

	l.note(Answer{Visit: feed.Visit{End: feed.VisitComplete, Status: 200}})

	if l.result(0).outcome != passed || len(l.record(&cluster.Task{}).warnings) != 1 {
		t.Errorf("got %+v and %+v", l.result(0), l.record(&cluster.Task{}))
	}
}
