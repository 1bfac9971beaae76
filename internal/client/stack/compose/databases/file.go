package databases

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/errs"
)

const byteOrderMark = "\ufeff"

// errEmpty means that a text has nothing but comments.
var errEmpty = errs.Invalidf("it is no Compose file")

// file is a YAML text that grows by insertions. After an error, it no longer changes.
type file struct {
	mark, newline string // mark is the byte order mark, or "" if the text has none
	lines         []string
	root          *yaml.Node // a mapping
	err           error
}

func newFile(text []byte) *file {
	f := &file{newline: "\n"}
	if bytes.HasPrefix(text, []byte(byteOrderMark)) {
		f.mark, text = byteOrderMark, text[len(byteOrderMark):]
	}
	if bytes.Contains(text, []byte("\r\n")) {
		f.newline = "\r\n"
	}
	plain := strings.TrimSuffix(strings.ReplaceAll(string(text), "\r\n", "\n"), "\n")
	if f.lines = strings.Split(plain, "\n"); !utf8.Valid(text) || strings.ContainsAny(plain, "\r\x00\u0085\u2028\u2029") { // YAML counts these as ends of lines
		f.err = errs.Invalidf("save it in UTF-8, with line feeds")
	}
	f.parse()
	return f
}

func (f *file) bytes() []byte { return []byte(f.mark + strings.Join(f.lines, f.newline) + f.newline) }

func (f *file) parse() {
	if f.err != nil {
		return
	}
	var document yaml.Node
	decoder := yaml.NewDecoder(strings.NewReader(strings.Join(f.lines, "\n")))
	if f.err = decoder.Decode(&document); f.err == nil {
		f.err = document.Decode(new(any)) // refuses repeated keys, and aliases that never end
	}
	switch {
	case errors.Is(f.err, io.EOF):
		f.err = errEmpty
	case f.err == nil && document.Content[0].Kind != yaml.MappingNode:
		f.err = errs.Invalidf("it is no Compose file")
	case f.err == nil && !errors.Is(decoder.Decode(new(yaml.Node)), io.EOF):
		f.err = errs.Invalidf("it has several documents")
	case f.err == nil:
		f.root = document.Content[0]
	}
}

// entries returns the entries of a mapping as key, value, key, value and so on. Its own come before those that it
// merges with "<<".
func entries(n *yaml.Node) (all []*yaml.Node) {
	var merged []*yaml.Node
	for entry := range slices.Chunk(n.Content, 2) {
		switch value := resolved(entry[1]); {
		case entry[0].Tag != "!!merge":
			all = append(all, entry[0], value)
		case value.Kind == yaml.SequenceNode:
			for _, item := range value.Content {
				merged = append(merged, entries(resolved(item))...)
			}
		default:
			merged = append(merged, entries(value)...)
		}
	}
	return append(all, merged...)
}

func resolved(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// at returns the node at a path, or nil. It follows aliases, so a change of the node changes all that refer to it.
func (f *file) at(path ...string) *yaml.Node {
	n := f.root
	for _, key := range path {
		if n == nil || n.Kind != yaml.MappingNode {
			return nil
		}
		all := entries(n)
		n = nil
		for entry := range slices.Chunk(all, 2) {
			if entry[0].Value == key && n == nil {
				n = entry[1]
			}
		}
	}
	return n
}

// namesIn returns the keys of a mapping, or the items of a sequence without what follows an equals sign. n may be nil.
func namesIn(n *yaml.Node) (names []string) {
	if n != nil && n.Kind == yaml.MappingNode {
		for entry := range slices.Chunk(entries(n), 2) {
			names = append(names, entry[0].Value)
		}
	} else if n != nil {
		for _, item := range n.Content {
			name, _, _ := strings.Cut(resolved(item).Value, "=")
			names = append(names, name)
		}
	}
	return names
}

// put adds a key to the mapping at a path. value is YAML, and begins with a line feed if it is a block.
func (f *file) put(path []string, key, value string) { f.insert(path, key, entryOf(key, value)) }

// add adds an item to the sequence at a path. item is NAME or NAME=VALUE, and must need no quotes in YAML.
func (f *file) add(path []string, item string) {
	name, _, _ := strings.Cut(item, "=")
	f.insert(path, name, "- "+item)
}

// entryOf returns the YAML text of a mapping entry. If value begins with a line feed, it is indented below the key.
func entryOf(key, value string) string {
	if value != "" && value[0] != '\n' {
		value = " " + value
	}
	return key + ":" + strings.ReplaceAll(value, "\n", "\n  ")
}

// insert adds an entry or item in block style to the collection at a path, and creates what is missing of that path. It
// sets f.err unless namesIn finds name in the collection afterwards.
func (f *file) insert(path []string, name, block string) {
	if f.err != nil {
		return
	}
	existing := path
	for ; f.at(existing...) == nil; existing = existing[:len(existing)-1] {
		block = entryOf(existing[len(existing)-1], "\n"+block)
	}
	switch n := f.at(existing...); {
	case n.Style&yaml.FlowStyle != 0:
		f.insertInline(n, block)
	case n.Tag == "!!null":
		// The key has no value, or one such as "null" or "~". That is removed, and the block goes below the key.
		line := []rune(f.lines[n.Line-1])
		start := min(n.Column-1, len(line))
		f.lines[n.Line-1] = strings.TrimRight(string(line[:start])+strings.TrimPrefix(string(line[start:]), n.Value), " ")
		f.insertLines(n.Line, indentOf(f.lines[n.Line-1])+2, block)
	case len(n.Content) > 0:
		f.appendToBlock(n, block)
	}
	if f.parse(); f.err != nil || !slices.Contains(namesIn(f.at(path...)), name) {
		f.err = errs.Invalidf("cannot add %s to %s, because of how that is written", name, strings.Join(path, "."))
	}
}

func indentOf(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) }

// insertLines inserts an indented block before the line with the index before.
func (f *file) insertLines(before, indent int, block string) {
	margin := strings.Repeat(" ", indent)
	f.lines = slices.Insert(f.lines, before, strings.Split(margin+strings.ReplaceAll(block, "\n", "\n"+margin), "\n")...)
}

// appendToBlock adds lines after the last one that belongs to a collection in block style. It puts a blank line before
// them at the top level, and if the collection separates its entries that way.
func (f *file) appendToBlock(n *yaml.Node, block string) {
	first := n.Content[0].Line - 1
	indent, end, addBlankLine := indentOf(f.lines[first]), first+1, n == f.root
	for i := end; i < len(f.lines); i++ {
		text, column := strings.TrimSpace(f.lines[i]), indentOf(f.lines[i])
		isContent := text != "" && text[0] != '#'
		isNested := column > indent && text != ""
		// The items of a sequence may be in the column of the keys around it, and "..." ends the document.
		isEntry := column == indent && isContent && text != "..." && (n.Kind == yaml.MappingNode || text[0] == '-')
		if isNested || isEntry {
			addBlankLine = addBlankLine || isEntry && strings.TrimSpace(f.lines[i-1]) == ""
			end = i + 1
		} else if isContent {
			break
		}
	}
	if f.insertLines(end, indent, block); addBlankLine {
		f.lines = slices.Insert(f.lines, end, "")
	}
}

// insertInline adds the content of a block, on one line, after the opening bracket of a collection.
func (f *file) insertInline(n *yaml.Node, block string) {
	var added yaml.Node
	if f.err = yaml.Unmarshal([]byte(block), &added); f.err != nil {
		return
	}
	added.Content[0].Style = yaml.FlowStyle
	flow, err := yaml.Marshal(&added)
	text := strings.TrimSpace(string(flow))
	line := []rune(f.lines[n.Line-1])
	bracket := slices.IndexFunc(line[n.Column-1:], func(r rune) bool { return r == '[' || r == '{' })
	if f.err = err; err != nil || bracket < 0 {
		return
	}
	text = text[1 : len(text)-1] // without its own brackets
	if len(n.Content) > 0 {
		text += ", "
	}
	f.lines[n.Line-1] = string(line[:n.Column+bracket]) + text + string(line[n.Column+bracket:])
}
