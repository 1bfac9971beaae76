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

func TestLongTextIsCutBetweenCharacters(t *testing.T) {
	for _, c := range []struct{ name, got, want string }{
		{"Cut", Cut("aüb", 2), "a"},
		{"Shorten", Shorten("aüb", 3), "aü…"},
		{"Shorten of what fits", Shorten("aüb", 4), "aüb"},
		{"Summary", Summary(" a\r\n\tbü", 7), "a b"},
	} {
		if c.got != c.want {
			t.Errorf("%s: %q, want %q", c.name, c.got, c.want)
		}
	}
}
