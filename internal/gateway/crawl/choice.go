package crawl

import (
	"cmp"
	"net/url"
	"slices"
	"strings"
)

// candidate is a link, with the groups of links that the same code is likely to serve.
type candidate struct {
	url *url.URL
	// shape is the path with a star for each id, as in "products/*/reviews". section and subsection are its first one
	// and two segments.
	shape, section, subsection string
	depth                      int
}

func newCandidate(u *url.URL) candidate {
	segments := strings.Split(strings.Trim(u.Path, "/"), "/")
	for i, segment := range segments {
		if strings.ContainsAny(segment, "0123456789") || strings.Count(segment, "-") > 1 { // a number or a title
			segments[i] = "*"
		}
	}

	return candidate{
		url: u, shape: strings.Join(segments, "/"), depth: len(segments),
		section: segments[0], subsection: strings.Join(segments[:min(2, len(segments))], "/"),
	}
}

// choose returns at most n links of as many kinds as there are. The order of the links does not matter, so that two
// versions of a page lead to the same ones.
func choose(links []*url.URL, n int) (chosen []*url.URL) {
	var left []candidate
	for _, u := range links {
		left = append(left, newCandidate(u))
	}

	shapes, sections := map[string]int{}, map[string]int{} // how many of each are chosen
	subsections := map[string]int{}
	for len(chosen) < n && len(left) > 0 {
		next := slices.MinFunc(left, func(a, b candidate) int {
			return cmp.Or(
				cmp.Compare(shapes[a.shape], shapes[b.shape]),
				cmp.Compare(sections[a.section], sections[b.section]),
				cmp.Compare(subsections[a.subsection], subsections[b.subsection]),
				cmp.Compare(b.depth, a.depth), // of many new sections, those with pages of their own come first
				cmp.Compare(len(a.url.Path), len(b.url.Path)),
				strings.Compare(a.url.Path, b.url.Path),
			)
		})

		chosen = append(chosen, next.url)
		shapes[next.shape]++
		sections[next.section]++
		subsections[next.subsection]++
		left = slices.DeleteFunc(left, func(c candidate) bool { return c.url == next.url })
	}

	return chosen
}
