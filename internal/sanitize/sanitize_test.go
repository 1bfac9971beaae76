package sanitize

import "testing"

func TestControlCharactersAreFiltered(t *testing.T) {
	const text = "ü\x1b[2J\u009b\x00\tb\r\n"
	for _, c := range []struct{ name, got, want string }{
		{"Text", Text(text), "ü?[2J??\tb?\n"},
		{"Line", Line(text), "ü [2J   b  "},
		{"Strip", Strip(text), "ü[2Jb\n"},
	} {
		if c.got != c.want {
			t.Errorf("%s(%q) = %q, want %q", c.name, text, c.got, c.want)
		}
	}
}
