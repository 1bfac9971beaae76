package crawl

import (
	"bytes"
	"cmp"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/net/html"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// Limits of a document.
const (
	maxURLs      = 2000 // of each kind
	maxURLLength = 500
	maxLabel     = 24
)

// document is what a page refers to on its own site.
type document struct {
	url  *url.URL
	base *url.URL // of relative URLs

	assets, links []*url.URL
	listed        map[string]bool // the paths in assets and links
	marked        map[string]bool // the pathKeys of links that no crawler should follow
	nofollow      bool            // that is so for all links

	queriesAssets bool // a script or style sheet is not listed, since it needs its query

	open *url.URL // of the link whose text is being read, or nil
}

// parse reads a page.
func parse(location *url.URL, header http.Header, body []byte) *document {
	d := &document{
		url: location, base: location, listed: map[string]bool{location.Path: true}, marked: map[string]bool{},
		nofollow: forbidsLinks(header.Values("X-Robots-Tag")...),
	}

	templates := 0 // their content is not part of the page, and has placeholders for URLs
	for tokens := html.NewTokenizer(bytes.NewReader(body)); tokens.Next() != html.ErrorToken; {
		t := tokens.Token()
		opens := t.Type == html.StartTagToken || t.Type == html.SelfClosingTagToken

		switch {
		case t.Type == html.StartTagToken && t.Data == "template":
			templates++
		case t.Type == html.EndTagToken && t.Data == "template":
			templates = max(templates-1, 0)
		case opens && templates == 0:
			d.add(t)
		case t.Type == html.EndTagToken && t.Data == "a":
			d.open = nil
		case t.Type == html.TextToken && d.open != nil:
			d.addLabel(strings.TrimSpace(t.Data))
		}
	}

	if d.nofollow {
		d.links = nil
	}

	return d
}

// add notes what a start tag says.
func (d *document) add(t html.Token) {
	switch t.Data {
	case "base":
		if u, err := d.url.Parse(attribute(t, "href")); err == nil && d.base == d.url {
			d.base = u
		}
	case "meta":
		name := strings.ToLower(cmp.Or(attribute(t, "name"), attribute(t, "http-equiv")))
		if slices.Contains([]string{"robots", "x-robots-tag", feed.CheckAgent}, name) {
			d.nofollow = d.nofollow || forbidsLinks(attribute(t, "content"))
		}
	case "script":
		d.addAsset(attribute(t, "src"))
	case "link":
		rel := words(attribute(t, "rel"))
		if slices.Contains(rel, "stylesheet") || slices.Contains(rel, "modulepreload") {
			d.addAsset(attribute(t, "href"))
		}
	case "a", "area":
		d.addLink(t)
	}

	if d.open != nil { // the link of an icon has no other text
		for _, name := range []string{"title", "alt", "aria-label"} {
			d.addLabel(attribute(t, name))
		}
	}
}

// addAsset adds a script or a style sheet. The query of a file only tells its versions apart, and is left out.
func (d *document) addAsset(reference string) {
	u := d.resolve(reference)
	if u == nil {
		return
	}

	if isAssetFile(u) {
		u.RawQuery, u.ForceQuery = "", false
	}
	d.queriesAssets = d.queriesAssets || hasQuery(u)
	d.assets = d.list(d.assets, u)
}

func (d *document) addLink(t html.Token) {
	u := d.resolve(attribute(t, "href"))
	if t.Data == "a" {
		d.open = u
	}

	switch {
	case u == nil:
	case slices.ContainsFunc(t.Attr, marksEffect):
		d.marked[pathKey(u)] = true
	default:
		d.links = d.list(d.links, u)
	}
}

// addLabel marks the open link if its text names an action. A longer text is the title of a page.
func (d *document) addLabel(text string) {
	if len(text) <= maxLabel && namesAction(text) {
		d.marked[pathKey(d.open)] = true
	}
}

// list adds a URL to a list, unless it has a query or the document has it already.
func (d *document) list(urls []*url.URL, u *url.URL) []*url.URL {
	if hasQuery(u) || d.listed[u.Path] || len(urls) == maxURLs {
		return urls
	}

	d.listed[u.Path] = true
	return append(urls, u)
}

// resolve returns the URL of a reference, without its fragment and with the scheme and host of the page. It returns nil
// for one that is not on the site.
func (d *document) resolve(reference string) *url.URL {
	reference = strings.TrimSpace(reference)
	if reference == "" || len(reference) > maxURLLength {
		return nil
	}

	u, err := d.base.Parse(reference)
	if err != nil || !d.isOnSite(u) || len(u.Path) > maxURLLength {
		return nil
	}

	u.Scheme, u.Host = d.url.Scheme, d.url.Host
	u.Fragment, u.RawFragment = "", ""
	u.Path = cmp.Or(u.Path, "/")

	return u
}

func (d *document) isOnSite(u *url.URL) bool {
	isWeb := u.Scheme == "http" || u.Scheme == "https"
	return isWeb && u.User == nil && strings.EqualFold(u.Host, d.url.Host)
}

// actions matches the names that say that a request has an effect. It is a guess, which can only spare a page.
var actions = regexp.MustCompile(`(log|sign)[-_ ]?(out|off)|unsub|opt[-_ ]?out|` +
	`abmelden|d[eé]connexion|cerrar[-_ ]sesi|uitloggen|(^|[^a-z])(` +
	`delete|del|destroy|remove|cancel|revoke|reset|clear|purge|flush|toggle|vote|add[-_ ]to|update|complete|approve|` +
	`reject|enable|disable|stop|restart|reboot|shutdown|on$|off$)([^a-z]|$)`)

// wordEnd matches the border of two words in a name such as deleteTask.
var wordEnd = regexp.MustCompile(`([a-z])([A-Z])`)

// namesAction reports whether the path or the text of a link names an action.
func namesAction(name string) bool {
	return actions.MatchString(strings.ToLower(wordEnd.ReplaceAllString(name, "$1-$2")))
}

// excludes reports whether a request for a URL may have an effect. A mark on one link holds for all to the same path.
func (d *document) excludes(u *url.URL) bool {
	return d.marked[pathKey(u)] || !isAssetFile(u) && namesAction(u.Path)
}

// pathKey returns the same for the spellings of a path that servers may take for one.
func pathKey(u *url.URL) string { return strings.ToLower(path.Clean("/" + u.Path)) }

func hasQuery(u *url.URL) bool { return u.RawQuery != "" || u.ForceQuery }

func isAssetFile(u *url.URL) bool {
	return slices.Contains([]string{".js", ".mjs", ".css"}, path.Ext(u.Path))
}

// marksEffect reports whether an attribute of a link says that the link is more than the way to a page.
func marksEffect(a html.Attribute) bool {
	name := strings.TrimPrefix(a.Key, "data-")
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }

	switch {
	case name == "rel":
		return slices.Contains(words(a.Val), "nofollow")
	case name == "role":
		return slices.Contains(words(a.Val), "button")
	case name == "hx-boost": // it only changes how a page is loaded
		return false
	case strings.Contains(name, "prefetch"), strings.Contains(name, "preload"): // as in data-turbo-prefetch="false"
		return a.Val == "false" || a.Val == "off"
	case strings.HasSuffix(name, "method"), strings.Contains(name, "confirm"), strings.Contains(name, "click"):
		return true
	}

	// Libraries send their own requests for these, and links that visitors cannot see are traps for crawlers.
	return slices.ContainsFunc([]string{"hx-", "ajax", "remote", "no-instant", "download", "hidden"}, hasPrefix)
}

// forbidsLinks reports whether directives for robots forbid following links, whichever robot they name.
func forbidsLinks(directives ...string) bool {
	for _, list := range directives {
		for directive := range strings.SplitSeq(strings.ToLower(list), ",") {
			isLimit := strings.Contains(directive, "max-") // as in max-image-preview:none
			if w := words(directive); slices.Contains(w, "nofollow") || slices.Contains(w, "none") && !isLimit {
				return true
			}
		}
	}

	return false
}

// words returns the words of a text in lower case.
func words(text string) []string {
	return strings.FieldsFunc(strings.ToLower(text), func(r rune) bool { return !unicode.IsLetter(r) })
}

// attribute returns the value of an attribute, or "".
func attribute(t html.Token, name string) string {
	for _, a := range t.Attr {
		if a.Key == name {
			return a.Val
		}
	}

	return ""
}
