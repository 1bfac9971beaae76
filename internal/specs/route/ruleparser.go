package route

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Limits on a rule.
const (
	maxRule    = 16 << 10
	maxDepth   = 20
	maxRegexp  = 5000    // instructions
	maxRegexps = 100_000 // instructions of all regular expressions of a service
)

// budget counts the instructions of the regular expressions of a service. Every manager and gateway holds them in memory.
type budget struct{ used int }

// parseRule parses a rule of Traefik 2 or 3. After an error in the syntax or in a host the rule is nil. If another
// matcher is not understood, it returns the error and a rule that matches all requests that could be meant.
func (b *budget) parseRule(text string) (*Rule, error) {
	if len(text) > maxRule {
		return nil, fmt.Errorf("the rule has more than %d bytes", maxRule)
	}
	p := &ruleParser{budget: b, rest: text}
	rule, err := p.sequence(or, 0)
	if err == nil && strings.TrimSpace(p.rest) != "" {
		err = p.expected("&& or ||")
	}
	if err != nil {
		return nil, err
	}
	rule.text = text
	return rule, p.matcherErr
}

type ruleParser struct {
	budget     *budget
	rest       string
	matcherErr error // the first one
}

// accept skips white space, and then token if it is next.
func (p *ruleParser) accept(token string) (found bool) {
	p.rest, found = strings.CutPrefix(strings.TrimSpace(p.rest), token)
	return found
}

func (p *ruleParser) expected(what string) error {
	if p.rest == "" {
		return fmt.Errorf("expected %s at the end of the rule", what)
	}
	return fmt.Errorf("expected %s at %.20q", what, p.rest)
}

// sequence parses operands that op joins.
func (p *ruleParser) sequence(op operator, depth int) (*Rule, error) {
	token, next := "&&", p.operand
	if op == or {
		token, next = "||", func(depth int) (*Rule, error) { return p.sequence(and, depth) }
	}
	rule := &Rule{op: op}
	for more := true; more; more = p.accept(token) {
		operand, err := next(depth)
		if err != nil {
			return nil, err
		}
		rule.operands = append(rule.operands, operand)
	}
	if len(rule.operands) == 1 {
		return rule.operands[0], nil
	}
	return rule, nil
}

func (p *ruleParser) operand(depth int) (*Rule, error) {
	switch {
	case depth > maxDepth:
		return nil, fmt.Errorf("the rule is nested more than %d deep", maxDepth)
	case p.accept("!"):
		rule, err := p.operand(depth + 1)
		return &Rule{op: not, operands: []*Rule{rule}}, err
	case p.accept("("):
		rule, err := p.sequence(or, depth+1)
		if err == nil && !p.accept(")") {
			err = p.expected(")")
		}
		return rule, err
	}
	// The name of a matcher is ASCII letters; |0x20 converts them to lower case.
	end := strings.IndexFunc(p.rest, func(r rune) bool { return r|0x20 < 'a' || r|0x20 > 'z' })
	if end <= 0 {
		return nil, p.expected("a matcher such as Host(`example.com`)")
	}
	name := p.rest[:end]
	p.rest = p.rest[end:]
	args, err := p.arguments()
	if err != nil {
		return nil, err
	}
	rule, err := p.budget.matcher(strings.ToLower(name), args)
	if err != nil {
		p.matcherErr = cmp.Or(p.matcherErr, fmt.Errorf("%s: %w", name, err))
		// An unknown rule matches everything, so in place of a host it would make the router refuse the hosts of all services.
		if strings.HasPrefix(strings.ToLower(name), "host") {
			return nil, p.matcherErr
		}
		return &Rule{op: unknown}, nil
	}
	return rule, nil
}

func (p *ruleParser) arguments() (args []string, err error) {
	if !p.accept("(") {
		return nil, p.expected("(")
	}
	for more := true; more; more = p.accept(",") {
		p.rest = strings.TrimSpace(p.rest)
		quoted, err := strconv.QuotedPrefix(p.rest)
		if err != nil || quoted[0] == '\'' {
			return nil, p.expected("a string in backticks")
		}
		arg, _ := strconv.Unquote(quoted)
		args, p.rest = append(args, arg), p.rest[len(quoted):]
	}
	if !p.accept(")") {
		return nil, p.expected(")")
	}
	return args, nil
}

// matcher returns the rule for one matcher. With several arguments it matches if one of them does.
func (b *budget) matcher(name string, args []string) (*Rule, error) {
	switch name {
	case "header", "headers", "headerregexp", "headersregexp":
		return b.headerMatcher(strings.HasSuffix(name, "regexp"), args)
	case "query", "queryregexp":
		return b.queryMatcher(name == "queryregexp", args)
	case "clientip":
		sources, err := prefixes(args)
		return &Rule{test: func(r *Request) bool {
			return slices.ContainsFunc(sources, func(p netip.Prefix) bool { return p.Contains(r.Listed()) })
		}}, err
	}
	rule := &Rule{op: or}
	for _, arg := range args {
		operand, err := b.simpleMatcher(name, arg)
		if err != nil {
			return nil, err
		}
		rule.operands = append(rule.operands, operand)
	}
	return rule, nil
}

func (b *budget) simpleMatcher(name, arg string) (*Rule, error) {
	switch name {
	case "host", "hostheader":
		host := strings.ToLower(strings.TrimSuffix(arg, "."))
		if domain, wildcard := strings.CutPrefix(host, "*."); wildcard && labels.ValidHost(domain) {
			return b.simpleMatcher("hostregexp", `^[^.]+\.`+regexp.QuoteMeta(domain)+"$")
		}
		if !labels.ValidHost(strings.ReplaceAll(host, "_", "x")) { // underscores are accepted too
			return nil, fmt.Errorf("%q is not a host name", arg)
		}
		return &Rule{named: []labels.HostPath{{Host: host}}, test: func(r *Request) bool { return r.Hostname == host }}, nil
	case "hostregexp":
		// A template of Traefik 2, or a plain host name, must match the whole host. Anything else is a regular expression.
		if pattern, is := expandTemplate(arg, `[^.]+`); is || labels.ValidHost(arg) {
			arg = pattern + "$"
		}
		re, err := b.compile("(?i)" + arg)
		return &Rule{pattern: re, test: func(r *Request) bool { return re.MatchString(r.Hostname) }}, err
	case "path", "pathprefix":
		return b.pathMatcher(name == "path", arg)
	case "pathregexp":
		re, err := b.compile(arg)
		return &Rule{test: func(r *Request) bool { return re.MatchString(r.Path) }}, err
	case "method":
		return &Rule{test: func(r *Request) bool { return strings.EqualFold(r.Method, arg) }}, nil
	}
	return nil, errors.New(unsupported)
}

func (b *budget) pathMatcher(exact bool, path string) (*Rule, error) {
	if !strings.HasPrefix(path, "/") {
		return nil, fmt.Errorf("%q is not a path", path)
	}
	if pattern, is := expandTemplate(path, `[^/]+`); is {
		if exact {
			pattern += "$"
		}
		return b.simpleMatcher("pathregexp", pattern)
	}
	return &Rule{
		named: []labels.HostPath{{Path: strings.TrimSuffix(path, "/")}},
		test:  func(r *Request) bool { return r.Path == path || !exact && strings.HasPrefix(r.Path, path) },
	}, nil
}

func (b *budget) headerMatcher(isRegexp bool, args []string) (*Rule, error) {
	if len(args) != 2 {
		return nil, errors.New("a name and a value are needed")
	}
	pattern := args[1]
	if !isRegexp {
		pattern = "^" + regexp.QuoteMeta(pattern) + "$"
	}
	re, err := b.compile(pattern)
	return &Rule{test: func(r *Request) bool { return slices.ContainsFunc(r.Header.Values(args[0]), re.MatchString) }}, err
}

// queryMatcher takes a key and a value, which is empty if it is missing. Traefik 2 has any number of KEY=VALUE instead.
func (b *budget) queryMatcher(isRegexp bool, args []string) (*Rule, error) {
	// The form of Traefik 2: all arguments are KEY=VALUE. An empty value matches any.
	if !isRegexp && !slices.ContainsFunc(args, func(arg string) bool { return !strings.Contains(arg, "=") }) {
		rule := &Rule{op: and}
		for _, arg := range args {
			key, value, _ := strings.Cut(arg, "=")
			pattern, _ := expandTemplate(cmp.Or(value, "{any}"), `(?s:.*)`)
			operand, err := b.queryMatcher(true, []string{key, pattern + "$"})
			if err != nil {
				return nil, err
			}
			rule.operands = append(rule.operands, operand)
		}
		return rule, nil
	}
	if len(args) > 2 {
		return nil, errors.New("a key and at most one value are needed")
	}
	pattern := "^$"
	if len(args) == 2 {
		if pattern = args[1]; !isRegexp {
			pattern = "^" + regexp.QuoteMeta(pattern) + "$"
		}
	}
	re, err := b.compile(pattern)
	return &Rule{test: func(r *Request) bool { return hasParameter(r.URL.RawQuery, args[0], re) }}, err
}

// hasParameter reports whether a query has a matching value for a key. Semicolons separate too, as they do for some servers.
func hasParameter(query, key string, value *regexp.Regexp) bool {
	for pair := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' || r == ';' }) {
		k, v, _ := strings.Cut(pair, "=")
		if k, err := url.QueryUnescape(k); err != nil || k != key {
			continue
		}
		if v, err := url.QueryUnescape(v); err == nil && value.MatchString(v) {
			return true
		}
	}
	return false
}

// expandTemplate converts text with the variables of Traefik 2, {name} and {name:pattern}, to a regular expression
// that is anchored at the start. It reports whether the text has variables.
func expandTemplate(text, defaultPattern string) (pattern string, found bool) {
	pattern = "^"
	copied, open, depth := 0, 0, 0
	for i, c := range text {
		if c == '{' {
			if depth++; depth == 1 {
				open = i
			}
		}
		if c != '}' || depth == 0 {
			continue
		}
		if depth--; depth > 0 {
			continue
		}
		name, varPattern, _ := strings.Cut(text[open+1:i], ":")
		if name == "" || name[0] < 'A' || strings.HasSuffix(strings.ToLower(text[:open]), `\p`) {
			continue // a repetition or a Unicode class
		}
		pattern += regexp.QuoteMeta(text[copied:open]) + "(?:" + cmp.Or(varPattern, defaultPattern) + ")"
		copied, found = i+1, true
	}
	return pattern + regexp.QuoteMeta(text[copied:]), found
}

// compile compiles a regular expression of bounded size.
func (b *budget) compile(pattern string) (*regexp.Regexp, error) {
	parsed, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil, err
	}
	n := size(parsed)
	if n > maxRegexp {
		return nil, errors.New("the regular expression is too large")
	}
	if b.used += n; b.used > maxRegexps {
		return nil, errors.New("the regular expressions of the service are too large together")
	}
	return regexp.Compile(pattern)
}

// size estimates the instructions of a regular expression.
func size(re *syntax.Regexp) int {
	n := 1
	if re.Op == syntax.OpLiteral {
		n = len(re.Rune)
	}
	for _, sub := range re.Sub {
		n += size(sub) * max(1, re.Min, re.Max)
	}
	return n
}
