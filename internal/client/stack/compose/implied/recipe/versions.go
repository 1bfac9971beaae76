package recipe

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
)

var (
	// exactVersion matches a version that is also the tag of an image.
	exactVersion = regexp.MustCompile(`^(?:v|python-)?(\d+(?:\.\d+){0,2})$`)
	// comparison matches a part of a range, such as ">= 3.10" or "20.x".
	comparison = regexp.MustCompile(`(<=|>=|==|~=|!=|[<>=^~])?\s*v?(\d+)(?:\.(\d+))?(?:\.\d+)?`)
)

// pinnedVersion returns the version in the first of some files that has one, and that file. For .tool-versions, tools
// are the names under which it may be listed.
func (g *generator) pinnedVersion(files []string, tools ...string) (version, file string) {
	for _, file := range append(files, ".tool-versions") {
		for line := range strings.Lines(g.Text(file)) {
			line, _, _ = strings.Cut(line, "#")
			words := strings.Fields(line)

			switch {
			case len(words) == 0:
			case file != ".tool-versions":
				return words[0], file
			case len(words) > 1 && (words[0] == tools[0] || words[0] == tools[len(tools)-1]):
				return words[1], file
			}
		}
	}

	return "", ""
}

func errNoVersion(file, version, example string) error {
	return errs.Invalidf("%s: %.40q is no version that has an image: write one such as %s", file, version, example)
}

// nodeTag returns the tag of Node's image.
func (g *generator) nodeTag(engines string) (string, error) {
	version, file := g.pinnedVersion([]string{".nvmrc", ".node-version"}, "nodejs", "node")
	tag := ""
	switch name := strings.TrimPrefix(strings.ToLower(version), "lts/"); {
	case version == "":
		return g.nodeTagInRange(engines), nil
	case exactVersion.MatchString(version):
		tag = exactVersion.FindStringSubmatch(version)[1]
	case name == "*":
		tag = "lts"
	case name == "node", name == "stable":
		tag = "current"
	case regexp.MustCompile(`^[a-z]+$`).MatchString(name): // such as lts/iron
		tag = name
	default:
		return "", errNoVersion(file, version, "22")
	}

	g.explain("Node "+tag, "%s has %s", file, version)
	return tag, nil
}

// nodeTagInRange returns the newest major version in a range of engines.node. That is lts if the range has no end.
func (g *generator) nodeTagInRange(engines string) string {
	newest := 0
	for alternative := range strings.SplitSeq(engines, "||") {
		last := 0
		for _, m := range comparison.FindAllStringSubmatch(alternative, -1) {
			major, _ := strconv.Atoi(m[2])
			switch {
			case m[1] == "<" && (m[3] == "" || m[3] == "0"):
				last = (major - 1) &^ 1 // odd versions are supported only for months
			case m[1] != ">" && m[1] != ">=":
				last = major
			}
		}

		if newest = max(newest, last); last == 0 {
			newest = 0
			break
		}
	}

	tag := "lts"
	if newest > 0 {
		tag = strconv.Itoa(newest)
	}

	if engines == "" {
		g.explain("Node "+tag, "no file names a version")
	} else {
		g.explain("Node "+tag, "package.json asks for %.60s", engines)
	}

	return tag
}

// pythonTag returns the tag of Python's image. Of a range it takes the oldest version, for which pinned packages exist.
func (g *generator) pythonTag(required string) (string, error) {
	if version, file := g.pinnedVersion([]string{".python-version", "runtime.txt"}, "python"); version != "" {
		m := exactVersion.FindStringSubmatch(version)
		if m == nil {
			return "", errNoVersion(file, version, "3.13")
		}

		g.explain("Python "+m[1], "%s has %s", file, version)
		return m[1], nil
	}

	for _, m := range comparison.FindAllStringSubmatch(required, -1) {
		if m[3] != "" && m[1] != "<" && m[1] != "!=" {
			g.explain("Python "+m[2]+"."+m[3], "pyproject.toml asks for %.60s", required)
			return m[2] + "." + m[3], nil
		}
	}

	g.explain("Python 3", "no file names a version")
	return "3", nil
}
