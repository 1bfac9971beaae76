package reader

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"unicode"

	"github.com/compose-spec/compose-go/v2/types"
)

// wordings replace error messages of compose-go with Docker's messages or clearer ones.
var wordings = []struct {
	pattern, replacement string
}{
	{`^service "(.+)" has neither an image nor a build context specified$`, "invalid image reference for service $1: no image specified"},
	{`(\S+)\.([^.\s]+) false schema$`, "$1 Additional property $2 is not allowed"},
	{`^error while interpolating (\S+): failed to cast to expected type: .*parsing (".*"): .*$`, "$1 has a value of the wrong type: $2"},
	{`^error while interpolating include\S*: failed to cast to expected type: `, "include: "},
	{`^yaml: while parsing [^:]* at (line \d+)[^:]*: `, "yaml: $1: "},
	{`^yaml: while parsing [^:]*: `, "yaml: "},
	{`(^|: ) ?additional properties '([^']+)' not allowed$`, "${1}at the top of the file: Additional property $2 is not allowed"},
	{`(^|: ) ?additional properties ('.+') not allowed$`, "${1}at the top of the file: Additional properties $2 are not allowed"},
	{`construct errors:\s*`, ""},
	{`line \d+: (line \d+(, column \d+)?: )`, "$1"},
	{`failed to read (.+): line 1: unexpected character .*\\x00.*`, "$1 is in UTF-16: save it as UTF-8"},
	{`must be a array`, "must be an array"},
}

// plain returns the message of a compose-go error. If there is only one file, only an error of syntax names it.
func plain(err error, d types.ConfigDetails) string {
	msg := strings.TrimSuffix(err.Error(), ": invalid compose project")
	if len(d.ConfigFiles) == 1 {
		msg = strings.TrimPrefix(msg, "validating "+d.ConfigFiles[0].Filename+": ")
		msg = strings.TrimPrefix(msg, "failed to parse "+d.ConfigFiles[0].Filename+": ")
	}
	for _, w := range wordings {
		msg = regexp.MustCompile(w.pattern).ReplaceAllString(msg, w.replacement)
	}
	if strings.HasPrefix(msg, "yaml: ") || strings.HasSuffix(msg, "must be a mapping") {
		for _, f := range d.ConfigFiles {
			msg += invisible(f.Content)
		}
	}
	if len(d.ConfigFiles) == 1 && d.ConfigFiles[0].Filename != "-" && strings.HasPrefix(msg, "yaml: ") {
		msg = filepath.Base(d.ConfigFiles[0].Filename) + ": " + msg
	}
	return msg
}

// invisible describes the first character that is invisible in editors and makes the YAML invalid.
func invisible(content []byte) string {
	number := 0
	for line := range strings.Lines(string(content)) {
		number++
		text := strings.TrimLeft(line, " \t")
		switch {
		case strings.Contains(line[:len(line)-len(text)], "\t"):
			return fmt.Sprintf(" (line %d is indented with a tab: YAML takes spaces)", number)
		case strings.ContainsFunc(line, func(r rune) bool { return r > unicode.MaxASCII && unicode.IsSpace(r) }):
			return fmt.Sprintf(" (line %d has a no-break space or a similar sign: write a plain space)", number)
		case strings.HasPrefix(text, "```"):
			return fmt.Sprintf(" (line %d is Markdown: leave out ```)", number)
		}
	}
	return ""
}
