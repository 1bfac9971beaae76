package route

import (
	"strings"
	"testing"
)

func TestWhichDefinitionARouterGets(t *testing.T) {
	const (
		shop, bank    = stackLabel + "=shop ", stackLabel + "=bank "
		shared        = "skep.middlewares=shared "
		private       = shop + "skep.middlewares=private:shop "
		red, blue     = "skep.middlewares=private:team=red ", "skep.middlewares=private:team=blue "
		first, second = "m.m.addprefix.prefix=/1 ", "m.m.addprefix.prefix=/2 "
		chain, member = "m.m.chain.middlewares=n ", "m.n.addprefix.prefix=/1 "
	)
	parse := func(text string) *Config {
		return Parse("web", parseLines(strings.Join(strings.Fields(text+" m.other.compress=true"), "\n")))
	}
	for _, c := range []struct {
		name, user string
		others     []string // the oldest first
		want       string   // "" if the router refuses
	}{
		{"the oldest without labels", shop, []string{bank + first, shop + second}, "/1"},
		{"its own", private + second, []string{private + first}, "/2"},
		{"not another stack's", private, []string{bank + first, first}, ""},
		{"a shared one", private, []string{bank + first, bank + shared + second}, "/2"},
		{"a shared one before an older one", bank, []string{first, shared + second}, "/2"},
		{"its stack's before a shared one", private, []string{shared + first, shop + second}, "/2"},
		{"a private one in its stack", shop, []string{bank + first, private + second}, "/2"},
		{"a shared one before a private one in its stack", shop, []string{private + first, shared + second}, "/2"},
		{"no private one elsewhere", bank, []string{private + first}, ""},
		{"no private one without a stack", "", []string{red + first}, ""},
		{"an older private one does not count", bank, []string{private + first, second}, "/2"},
		{"its group's", red, []string{blue + first, first, red + second}, "/2"},
		{"a part of the stack overrides nothing", bank, []string{bank + red + first, second}, "/2"},
		{"a part of the stack is found", bank, []string{bank + red + first}, "/1"},
		{"a private chain reaches no further", shop, []string{private + chain, bank + member}, ""},
		{"a chain in the stack reaches no further", private, []string{shop + chain, bank + member}, ""},
		{"a shared chain has its own members", private + "m.n.addprefix.prefix=/2", []string{shared + chain, member}, "/1"},
		{"a shared chain has no private members", private, []string{shop + shared + chain, private + member}, ""},
		{"a chain does not export private members", bank, []string{shop + chain, private + member}, ""},
	} {
		catalog, got := Catalog{}, ""
		for _, other := range c.others {
			catalog.Add(parse(other))
		}
		if all, err := catalog.Resolve(parse(c.user), []string{"m"}); err == nil {
			got = all[0].(*AddPrefix).Prefix
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
