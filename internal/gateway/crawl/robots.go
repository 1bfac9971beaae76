package crawl

import (
	"net/url"
	"strings"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

const (
	robotsPath = "/robots.txt"
	// maxRules bounds the work for each link. A file with more of them allows nothing.
	maxRules = 5000
)

// robots are the rules of a robots.txt (RFC 9309) for the check. The zero value allows everything.
type robots []rule

type rule struct {
	allows bool
	// parts are the texts between the pattern's wildcards. The first begins the path, and the last ends it.
	parts  []string
	length int // of the pattern; the longest one that matches decides
}

// parseRobots returns the rules of the groups for feed.CheckAgent or, if there is none, of those for all robots.
func parseRobots(text string) robots {
	byAgent := map[string]robots{}
	agents, inRules := map[string]bool{"*": true}, true // rules before the first group are meant for all

	endsLine := func(r rune) bool { return r == '\n' || r == '\r' }
	for line := range strings.FieldsFuncSeq(strings.TrimPrefix(text, "\ufeff"), endsLine) {
		line, _, _ = strings.Cut(line, "#")
		key, value, _ := strings.Cut(line, ":")
		key, value = strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value)

		switch key {
		case "user-agent":
			if inRules {
				agents, inRules = map[string]bool{}, false
			}
			if agent := strings.ToLower(value); agent == "*" || agent == feed.CheckAgent {
				agents[agent] = true
			}
		case "allow", "disallow":
			inRules = true
			for agent := range agents {
				byAgent[agent] = append(byAgent[agent], newRule(key == "allow", value))
			}
		}
	}

	rules, named := byAgent[feed.CheckAgent]
	if !named {
		rules = byAgent["*"]
	}
	if len(rules) > maxRules {
		return robots{newRule(false, "/")}
	}

	return rules
}

// newRule compiles a pattern. An empty one matches nothing.
func newRule(allows bool, pattern string) rule {
	if pattern == "" {
		return rule{}
	}
	if !strings.HasPrefix(pattern, "/") && !strings.HasPrefix(pattern, "*") {
		pattern = "/" + pattern
	}

	r := rule{allows: allows, length: len(pattern)}
	pattern, anchored := strings.CutSuffix(pattern, "$")
	if !anchored {
		pattern += "*"
	}

	for part := range strings.SplitSeq(pattern, "*") {
		if decoded, err := url.PathUnescape(part); err == nil {
			part = decoded
		}
		r.parts = append(r.parts, part)
	}

	return r
}

// allow reports whether the rules allow a URL without a query.
func (rules robots) allow(u *url.URL) bool {
	best := rule{allows: true}
	for _, r := range rules {
		outranks := r.length > best.length || r.length == best.length && r.allows
		if outranks && r.matches(u.Path) {
			best = r
		}
	}

	return best.allows
}

func (r rule) matches(path string) bool {
	rest, found := strings.CutPrefix(path, r.parts[0])
	if !found || len(r.parts) == 1 {
		return found && rest == ""
	}

	last := len(r.parts) - 1
	for _, part := range r.parts[1:last] {
		if _, rest, found = strings.Cut(rest, part); !found {
			return false
		}
	}

	return strings.HasSuffix(rest, r.parts[last])
}
