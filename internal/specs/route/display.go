package route

import (
	"maps"
	"slices"
	"strings"
)

// URLs returns the addresses of the service for display. They are sorted, except that those of its main host name, or else
// of the first one in its label, come first. It prefers HTTPS where a certificate is issued. A HostRegexp stands as
// ~EXPRESSION, and other rules without a host are left out.
func (s *Service) URLs() (urls []string) {
	secure := map[string]bool{}
	for _, r := range s.Routes {
		if r.Refuse || r.OnlyClaimed {
			continue
		}
		for _, place := range r.Rule.places() {
			if place.Host != "" {
				secure[place.String()] = secure[place.String()] || r.HTTPS && (s.Certificates[place.Host] != "" || !r.HTTP)
			}
		}
		for _, pattern := range r.Rule.Patterns() {
			place := "~" + strings.TrimPrefix(pattern.String(), "(?i)")
			secure[place] = secure[place] || r.HTTPS && (r.ToHTTPS || !r.HTTP)
		}
	}

	var first, others []string
	for _, place := range slices.Sorted(maps.Keys(secure)) {
		if host, _, _ := strings.Cut(place, "/"); host == s.firstHost {
			first = append(first, place)
		} else {
			others = append(others, place)
		}
	}

	for _, place := range append(first, others...) {
		if secure[place] {
			urls = append(urls, "https://"+place)
		} else {
			urls = append(urls, "http://"+place)
		}
	}
	return urls
}

// IsRefusal reports whether a problem is about routers that refuse requests. Problems reach clients as Docker's warnings,
// which are only text.
func IsRefusal(problem string) bool {
	return strings.Contains(problem, "answers with status 503") || strings.Contains(problem, "answer with status 503")
}

// Refusal returns a reason why routes of the service answer with status 503, or "" if none does.
func (s *Service) Refusal() string {
	if !slices.ContainsFunc(s.Routes, func(r Route) bool { return r.Refuse }) {
		return ""
	}
	if i := slices.IndexFunc(s.Problems, IsRefusal); i >= 0 {
		return s.Problems[i]
	}
	return "routers answer with status 503; see 'skep gateway status'"
}
