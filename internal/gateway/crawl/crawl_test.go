package crawl

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/gatewayapi/visit"
)

// site answers the requests of a crawl. Paths without a handler get an empty page, and robots.txt does not exist.
type site struct {
	t        *testing.T
	handlers map[string]http.HandlerFunc

	mu        sync.Mutex
	requested []string
}

func (*site) Outcome() Outcome { return Outcome{} }

func (s *site) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet || len(r.Cookies()) > 0 || r.URL.Host != "a.test" {
		s.t.Errorf("%s %s with the cookies %v", r.Method, r.URL, r.Cookies())
	}

	w := httptest.NewRecorder()
	if r.URL.Path == robotsPath {
		w.Code = http.StatusNotFound
	} else {
		s.mu.Lock()
		s.requested = append(s.requested, r.URL.RequestURI())
		s.mu.Unlock()
	}
	if handler := s.handlers[r.URL.Path]; handler != nil {
		w.Code = http.StatusOK
		handler(w, r)
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}

	resp := w.Result()
	resp.Request = r
	return resp, nil
}

func firstPage() visit.Response {
	return visit.Response{
		Visit: feed.Visit{End: feed.VisitComplete, Status: http.StatusOK},
		URL:   &url.URL{Scheme: "https", Host: "a.test", Path: "/"}, Header: http.Header{"Content-Type": {"text/html"}},
	}
}

// crawl crawls a first page, and returns the result and the paths that were requested.
func (s *site) crawl(page string, header http.Header, only ...string) ([]feed.Page, string) {
	first := firstPage()
	for name, values := range header {
		first.Header[name] = values
	}

	c := Crawler{Transport: func(feed.PageKind) Transport { return s }, Only: only}
	pages := c.Run(s.t.Context(), first, []byte(page)).Pages
	slices.Sort(s.requested)

	return pages, strings.Join(s.requested, " ")
}

func answer(status int, text string, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for pair := range slices.Chunk(header, 2) {
			w.Header().Set(pair[0], pair[1])
		}
		w.WriteHeader(status)
		fmt.Fprint(w, text)
	}
}

func TestWhatACrawlRequests(t *testing.T) {
	type handlers = map[string]http.HandlerFunc
	const both = `<script src=/s.js></script><a href=/a>`
	redirect := func(to string, header ...string) handlers {
		return handlers{
			"/a":       answer(http.StatusFound, "", append(header, "Location", to)...),
			robotsPath: answer(http.StatusOK, "User-agent: *\nDisallow: /private"),
		}
	}

	for name, c := range map[string]struct {
		page     string
		header   http.Header
		handlers handlers
		want     string
	}{
		"links and assets, each once": {
			page: `<link rel="Stylesheet" href="c.css?v=3"><link rel=icon href=i.png>
				<script src="//a.test/s.js"></script>
				<a href="a#top"><A HREF="http://A.test/a"><area href=" /b "><a href="/"><a href="#x"><a>`,
			want: "/a /b /c.css /s.js",
		},
		"a base":       {page: `<base href="/en/"><a href=a>`, want: "/en/a"},
		"other sites":  {page: `<a href=//b.test/a><a href=//a.test:81/a><a href=mailto:x><a href=//u:p@a.test/a>`},
		"queries":      {page: `<a href="/a?b"><a href="/c?"><script src="/load?m=1"></script>`},
		"no real tags": {page: `<template><a href=/a></template><!-- <a href=/b> --><script>"<a href=/c>"</script>`},
		"marks": {
			page: `<a href=/a rel="noopener NoFollow"><a href=/b data-method=delete><a href=/c data-turbo-method=post>
				<a href=/d hx-post=/d><a href=/e data-hx-delete=/e><a href=/f data-confirm=Sure>
				<a href=/g onclick=go()><a href=/h wire:click=go><a href=/i data-turbo-prefetch=false>
				<a href=/j role=button><a href=/k download>
				<a href=/l hidden><a href=/m data-remote=true>
				<a href=/z hx-boost=true class=x data-turbo-prefetch=true>`,
			want: "/z",
		},
		"a mark on another link to the path": {page: `<a href=/a><a href="/A/?x" rel=nofollow>`},
		"names of actions": {
			page: `<a href=/logout><a href=/users/sign_out><a href=/unsubscribe/1><a href=/p/1/delete>
				<a href=/deleteTask/2><a href=/del/7><a href=/reboot><a href=/relay/on><a href=/abmelden>
				<a href=/clearance><a href=/on-sale><link rel=stylesheet href=/reset.css>`,
			want: "/clearance /on-sale /reset.css",
		},
		"texts of actions": {
			page: `<a href=/a><i></i> Delete</a><a href=/b>Log out</a><a href=/c>Shop</a> Delete
				<a href=/e><img alt=Delete></a><a href=/f title=Remove><i></i></a>
				<a href=/d>How to delete a branch in git</a>`,
			want: "/c /d",
		},
		"meta nofollow":  {page: both + `<meta name=ROBOTS content="noindex, nofollow">`, want: "/s.js"},
		"meta none":      {page: both + `<meta name=skep-check content=none>`, want: "/s.js"},
		"meta otherwise": {page: both + `<meta name=robots content="all,max-image-preview:none">`, want: "/a /s.js"},
		"X-Robots-Tag":   {page: both, header: http.Header{"X-Robots-Tag": {"noarchive", "nofollow"}}, want: "/s.js"},
		"no HTML":        {page: both, header: http.Header{"Content-Type": {"application/json"}}},

		"robots.txt":       {page: both, handlers: handlers{robotsPath: answer(200, "Disallow: /a")}, want: "/s.js"},
		"robots.txt fails": {page: both, handlers: handlers{robotsPath: answer(500, "")}},
		"robots.txt 403":   {page: both, handlers: handlers{robotsPath: answer(403, "")}},
		"robots.txt away":  {page: both, handlers: handlers{robotsPath: answer(302, "", "Location", "//b.test/")}},

		"a redirect":             {page: `<a href=/a>`, handlers: redirect("/b"), want: "/a /b"},
		"to a disallowed path":   {page: `<a href=/a>`, handlers: redirect("/private"), want: "/a"},
		"to a marked path":       {page: `<a href=/a><a href=/b rel=nofollow>`, handlers: redirect("/b"), want: "/a"},
		"to a query":             {page: `<a href=/a>`, handlers: redirect("/b?c"), want: "/a"},
		"to another site":        {page: `<a href=/a>`, handlers: redirect("//b.test/"), want: "/a"},
		"a redirect with cookie": {page: `<a href=/a>`, handlers: redirect("/a", "Set-Cookie", "a=b"), want: "/a"},
		"a redirect, nofollow":   {page: `<a href=/a>`, handlers: redirect("/b", "X-Robots-Tag", "none"), want: "/a"},
	} {
		s := &site{t: t, handlers: c.handlers}
		if _, got := s.crawl(c.page, c.header); got != c.want {
			t.Errorf("%s: requested %q, want %q", name, got, c.want)
		}
	}
}

func TestACrawlSaysThatItHasLeftOutAnAssetWithAQuery(t *testing.T) {
	for page, want := range map[string]bool{`<script src="/js.php?t=1">`: true, `<script src="/a.js?v=1">`: false} {
		c := Crawler{Transport: func(feed.PageKind) Transport { return &site{t: t} }}
		if got := c.Run(t.Context(), firstPage(), []byte(page)); got.Excluded != want {
			t.Errorf("%s: %+v", page, got)
		}
	}
}

func TestNamedPagesAreRequestedOnlyWhereTheSiteAllows(t *testing.T) {
	s := &site{t: t, handlers: map[string]http.HandlerFunc{robotsPath: answer(200, "User-agent: *\nDisallow: /c")}}

	_, got := s.crawl(`<a href=/a><a href=/b rel=nofollow>`, nil, "/b", "/c", "https://b.test/e", "https://a.test/d")

	if got != "/d" {
		t.Errorf("requested %q", got)
	}
}

// links returns n links, with the numbers from 1 in a pattern.
func links(pattern string, n int) (page string) {
	for i := range n {
		page += `<a href="` + strings.ReplaceAll(pattern, "#", fmt.Sprint(i+1)) + `">`
	}

	return page
}

func TestTheLinksAreOfAllKinds(t *testing.T) {
	var words string // links without a number
	for i := range 100 {
		words += fmt.Sprintf(`<a href="/%c%c">`, 'a'+i/26, 'a'+i%26)
	}
	few := `<a href=/about><a href=/tags/red><a href=/tags/blue><a href=/blog/2026/a-good-year><a href=/p/7/reviews>`
	want := []string{"/about", "/tags/", "/blog/", "/reviews"}
	inLocale := strings.NewReplacer(`href=/`, `href=/en/`, `href="/`, `href="/en/`)

	for name, page := range map[string]string{
		"ids":      links("/p/#", 195) + few,
		"titles":   links("/how-to-do-#", 195) + few,
		"a locale": inLocale.Replace(links("/p/#", 195) + few),
		"words":    strings.ReplaceAll(words, `"/`, `"/wiki/`) + few,
	} {
		pages, got := (&site{t: t}).crawl(page, nil)

		missing := slices.DeleteFunc(slices.Clone(want), func(part string) bool { return strings.Contains(got, part) })
		if len(pages) != feed.MaxLinks || len(missing) > 0 {
			t.Errorf("%s: %d pages, without %v: %s", name, len(pages), missing, got)
		}
	}
}

func TestACrawlEndsInTimeAndSaysWhatItHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{t: t, handlers: map[string]http.HandlerFunc{}}
		for i := range feed.MaxLinks {
			s.handlers[fmt.Sprint("/p/", i+1)] = func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
		}

		pages, _ := s.crawl(links("/p/#", feed.MaxLinks), nil)

		ends := map[feed.VisitEnd]int{}
		for _, p := range pages {
			ends[p.End]++
		}
		if ends[feed.VisitUnanswered] < atOnce || ends[""] < feed.MaxLinks-2*atOnce || len(ends) != 2 {
			t.Errorf("the pages have ended with %v", ends)
		}
	})
}

func TestRobotsRules(t *testing.T) {
	for _, c := range []struct{ text, allowed, forbidden string }{
		{"", "/ /a", ""},
		{"User-agent: *\nDisallow:", "/a", ""},
		{"\ufeffUSER-AGENT: * # all\r\ndisallow: /a # no\rDisallow: b", "/c /A", "/a /ab /a/b /b"},
		{"User-agent: other\nDisallow: /", "/a", ""},
		{"User-agent: other\nUser-agent: *\nDisallow: /a\nUser-agent: *\nSitemap: x\nDisallow: /b", "/c", "/a /b"},
		{"User-agent: *\nDisallow: /\nUser-agent: Skep-Check\nDisallow: /b", "/a", "/b"},
		{"User-agent: *\nDisallow: /\nUser-agent: skep-check\nDisallow:", "/a", ""},
		{"User-agent: *\nAllow: /a/b\nDisallow: /a\nDisallow: /a/b/c", "/a/b", "/a/c /a/b/c"},
		{"User-agent: *\nAllow: /d\nDisallow: /d", "/d", ""},
		{"User-agent: *\nDisallow: /*/edit$\nDisallow: /x$\nDisallow: *.pdf", "/a/edit/1 /xy", "/a/b/edit /x /a.pdf"},
		{"User-agent: *\nDisallow: /caf%C3%A9\nDisallow: /ü", "/cafe", "/café /%C3%BC"},
		{"Disallow: /a", "/b", "/a"},
		{"User-agent: *\n" + strings.Repeat("Disallow: /a\n", maxRules+1), "", "/b"},
	} {
		rules := parseRobots(c.text)
		for path := range strings.FieldsSeq(c.allowed + " " + c.forbidden) {
			u, _ := url.Parse(path)
			if want := slices.Contains(strings.Fields(c.allowed), path); rules.allow(u) != want {
				t.Errorf("%.80q: %s is allowed: %v", c.text, path, !want)
			}
		}
	}
}

func FuzzCrawl(f *testing.F) {
	f.Add(`<base href=/x/><a href="../a?b"><a href=b><script src="s.js?1"></script>`, "User-agent: *\nAllow: /*a$")

	f.Fuzz(func(t *testing.T, page, rules string) {
		s := &site{t: t, handlers: map[string]http.HandlerFunc{robotsPath: answer(http.StatusOK, rules)}}

		pages, got := s.crawl(page, nil)

		if len(pages) > feed.MaxLinks+feed.MaxAssets || strings.Contains(got, "?") {
			t.Errorf("requested %s", got)
		}
	})
}
