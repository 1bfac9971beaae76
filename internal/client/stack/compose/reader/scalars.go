package reader

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"
)

// textFields are the fields whose values reach a program or a label as text.
var textFields = []string{"environment", "args", "labels"}

// scalarSearch finds the unquoted values of textFields that YAML takes for numbers or dates, and that would be printed
// in another form: 01234 as 668, and 1.10 as 1.1.
type scalarSearch struct {
	visited map[*yaml.Node]bool
	found   []*yaml.Node
}

// alteredScalars returns the result of a scalarSearch in a file.
func alteredScalars(text []byte) []*yaml.Node {
	s := scalarSearch{visited: map[*yaml.Node]bool{}}
	for documents := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		if documents.Decode(&doc) != nil { // the end, or invalid YAML, which compose-go reports
			return s.found
		}

		s.fields(&doc, "")
	}
}

// fields searches the textFields below the value of a key.
func (s *scalarSearch) fields(n *yaml.Node, key string) {
	for i, child := range n.Content {
		name := ""
		if n.Kind == yaml.MappingNode && i%2 == 1 {
			name = n.Content[i-1].Value
		}

		if slices.Contains(textFields, name) && key != "services" {
			s.values(child)
		} else {
			s.fields(child, name)
		}
	}
}

// values searches the value of a text field, with the anchors that it refers to.
func (s *scalarSearch) values(n *yaml.Node) {
	if n == nil || s.visited[n] {
		return
	}

	s.visited[n] = true
	if printed(n) != n.Value {
		s.found = append(s.found, n)
	}

	s.values(n.Alias)
	for i, child := range n.Content {
		if n.Kind != yaml.MappingNode || i%2 == 1 {
			s.values(child)
		}
	}
}

// printed returns what compose-go makes of an unquoted number or date, and the text of any other node. So True becomes
// true as in Compose: it keeps its meaning, and programs may rely on that spelling.
func printed(n *yaml.Node) string {
	isPlain := n.Kind == yaml.ScalarNode && n.Style == 0
	if !isPlain || !slices.Contains([]string{"!!int", "!!float", "!!timestamp"}, n.Tag) {
		return n.Value
	}

	var value any
	if n.Decode(&value) != nil {
		return n.Value
	}

	return fmt.Sprint(value)
}

// anchorPrefix matches the anchor with which a node may begin.
var anchorPrefix = regexp.MustCompile(`^&\S+\s+`)

// quoteScalars returns a Compose file with quotes around its alteredScalars. All lines keep their numbers.
func quoteScalars(text []byte) []byte {
	text = utf8Text(text)

	type position struct{ line, column int }
	values := map[position]string{}
	for _, n := range alteredScalars(text) {
		values[position{n.Line, n.Column}] = n.Value
	}

	var out []byte
	at, copied := position{1, 1}, 0
	for offset, char := range string(text) {
		if value, found := values[at]; found {
			start := offset + len(anchorPrefix.Find(text[offset:]))
			if start >= copied && bytes.HasPrefix(text[start:], []byte(value)) {
				out = fmt.Appendf(out, "%s'%s'", text[copied:start], value)
				copied = start + len(value)
			}
		}

		at.column++
		isBreak := slices.Contains([]rune("\n\r\u0085\u2028\u2029"), char) // as the parser counts them
		if isBreak && !bytes.HasPrefix(text[offset:], []byte("\r\n")) {
			at = position{at.line + 1, 1}
		}
	}

	return append(out, text[copied:]...)
}

// noteAlteredScalars adds a note for the first of the alteredScalars in a file that is included or extended. compose-go
// reads those files itself, so they cannot get quotes.
func noteAlteredScalars(p *Project, file string) {
	text, _ := read(file, maxFile) // compose-go has reported an error
	if found := alteredScalars(text); len(found) > 0 {
		p.note("%s: line %d: an unquoted number or date arrives in another form, such as 1.10 as 1.1: put it in quotes", file, found[0].Line)
	}
}
