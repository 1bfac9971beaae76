package traefik

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v3"
)

// Limits on a file of Traefik's.
const (
	MaxFile    = 1 << 20
	maxOptions = 10000
	maxDepth   = 20
)

// options are a part of Traefik's configuration in the form of labels: names with dots in lower case, and lists with
// commas. The methods remove what they read, so that the rest can be reported.
type options map[string]string

// take removes an option and returns its value, or "".
func (o options) take(key string) string {
	value := o[key]
	delete(o, key)
	return value
}

// boolean removes an option and returns its value, or the argument otherwise if it is not set. An invalid value is false.
func (o options) boolean(key string, otherwise bool) bool {
	if _, has := o[key]; !has {
		return otherwise
	}
	b, _ := strconv.ParseBool(o.take(key))
	return b
}

func (o options) list(key string) []string { return splitList(o.take(key)) }

// section removes the option key and those below it. It returns nil if there are none, or if key itself is false.
func (o options) section(key string) options {
	var below options
	if o.boolean(key, false) {
		below = options{}
	}
	for name, value := range o {
		if rest, is := strings.CutPrefix(name, key+"."); is {
			if below == nil {
				below = options{}
			}
			below[rest] = value
			delete(o, name)
		}
	}
	return below
}

// sections removes the options key.NAME.… and key[N].…, and yields them for each NAME or [N], sorted.
func (o options) sections(key string) func(yield func(string, options) bool) {
	parts := map[string]options{}
	for name, value := range o {
		rest, is := strings.CutPrefix(name, key)
		if !is || rest == "" || rest[0] != '.' && rest[0] != '[' {
			continue
		}
		part, rest, _ := strings.Cut(strings.TrimPrefix(rest, "."), ".")
		if parts[part] == nil {
			parts[part] = options{}
		}
		if delete(o, name); rest != "" {
			parts[part][rest] = value
		}
	}
	delete(o, key)
	return func(yield func(string, options) bool) {
		for _, name := range slices.Sorted(maps.Keys(parts)) {
			if !yield(name, parts[name]) {
				return
			}
		}
	}
}

// names returns the sorted names of the options, each after prefix.
func (o options) names(prefix string) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(o)) {
		names = append(names, prefix+name)
	}
	return names
}

func splitList(s string) (items []string) {
	for item := range strings.SplitSeq(s, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// parseFile returns the options of a file in YAML or TOML.
func parseFile(name string, data []byte) (options, error) {
	if len(data) > MaxFile {
		return nil, fmt.Errorf("%s: the file has more than %d KB", name, MaxFile>>10)
	}
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
	var tree map[string]any
	var err error
	switch strings.ToLower(path.Ext(name)) {
	case ".toml":
		err = toml.Unmarshal(data, &tree)
		if e, is := errors.AsType[*toml.DecodeError](err); is {
			line, _ := e.Position()
			err = fmt.Errorf("line %d: %w", line, err)
		}
	case ".yml", ".yaml", ".json":
		tree, err = parseYAML(data)
	default:
		if toml.Unmarshal(data, &tree) != nil {
			tree, err = parseYAML(data)
		}
	}
	o := options{}
	if err == nil && len(tree) > 0 {
		err = o.flatten("", tree, 0)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return o, nil
}

func parseYAML(data []byte) (tree map[string]any, err error) {
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	if err := decoder.Decode(&tree); err != nil && err != io.EOF {
		return nil, err
	}
	var next any
	if err := decoder.Decode(&next); next != nil || err != nil && err != io.EOF {
		return nil, errors.New("the file has several documents, of which Traefik reads only the first: remove the line --- between them")
	}
	return tree, nil
}

// flatten adds a value of a file.
func (o options) flatten(key string, value any, depth int) error {
	if depth > maxDepth || len(o) >= maxOptions {
		return fmt.Errorf("the file has more than %d options or %d levels", maxOptions, maxDepth)
	}
	switch value := value.(type) {
	case nil:
	case map[any]any:
		named := map[string]any{}
		for name, child := range value {
			named[scalar(name)] = child
		}
		return o.flatten(key, named, depth)
	case map[string]any:
		return o.flattenTable(key, value, depth)
	case []any:
		return o.flattenList(key, value, depth)
	default:
		o[key] = scalar(value)
	}
	return nil
}

func (o options) flattenTable(key string, table map[string]any, depth int) error {
	if len(table) == 0 {
		o[key] = "true" // an empty table turns its section on
	}
	seen := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(table)) {
		lower := strings.ToLower(name)
		if other, twice := seen[lower]; twice {
			return fmt.Errorf("%s: %q and %q differ only in case: rename one", key, other, name)
		}
		if strings.Contains(name, ".") && slices.Contains([]string{"http.middlewares", "http.routers", "tls.options", "entrypoints"}, key) {
			return fmt.Errorf("%s: the name %q has a dot, which labels cannot express: rename it", key, name)
		}
		seen[lower] = name
		if err := o.flatten(strings.TrimPrefix(key+"."+lower, "."), table[name], depth+1); err != nil {
			return err
		}
	}
	return nil
}

// repetition matches the one place where an item of a list may have a comma.
var repetition = regexp.MustCompile(`\{\d+,\d*\}`)

func (o options) flattenList(key string, list []any, depth int) error {
	var items []string
	for i, item := range list {
		switch item.(type) {
		case nil:
		case map[string]any, map[any]any, []any:
			if err := o.flatten(fmt.Sprintf("%s[%d]", key, i), item, depth+1); err != nil {
				return err
			}
		default:
			text := scalar(item)
			if strings.Contains(repetition.ReplaceAllString(text, ""), ",") && (strings.HasSuffix(key, "regex") || strings.HasSuffix(key, ".prefixes")) {
				return fmt.Errorf("%s: %q has a comma, which a list in a label cannot express: write it without one", key, text)
			}
			items = append(items, text)
		}
	}
	if len(items) > 0 {
		o[key] = strings.Join(items, ",")
	}
	return nil
}

func scalar(value any) string {
	if f, is := value.(float64); is {
		return strconv.FormatFloat(f, 'f', -1, 64)
	}
	return fmt.Sprint(value)
}
