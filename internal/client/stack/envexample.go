package stack

import (
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
)

// Only the beginning of a larger example is read.
const maxExampleBytes, maxExampleVariables = 128 << 10, 200

// readEnvExample returns the variables of the file in dir that is an example of .env, if there is one.
func readEnvExample(dir string) []cluster.SurveyedVariable {
	for _, name := range []string{".env.example", ".env.sample", "example.env", ".env.dist", ".env.template"} {
		f, err := os.OpenInRoot(dir, name) // a link must not bring other files into the dashboard's form
		if err != nil {
			continue
		}
		data, _ := io.ReadAll(io.LimitReader(f, maxExampleBytes)) // a part of the example is still of use
		f.Close()
		text := string(data)
		if len(text) == maxExampleBytes {
			text = text[:strings.LastIndex(text, "\n")+1]
		}
		all, _ := ParseEnv(text)
		return all[:min(len(all), maxExampleVariables)]
	}
	return nil
}

// ParseEnv returns the variables of an env file, each with the comment directly above it, and the numbers of the lines
// that it has skipped as invalid. Unlike Compose's parser it replaces no variables, so the $ of a password stays.
func ParseEnv(text string) (all []cluster.SurveyedVariable, invalid []int) {
	assignment := regexp.MustCompile(`^[ \t]*(?:export[ \t]+)?(\w[\w.-]*)[ \t]*=` +
		`(?:[ \t]*"((?:[^"\\]|\\.)*)"|[ \t]*'([^']*)'|([ \t]*[^"'\s].*?)??)` + // in double quotes, in single quotes, or bare
		`(?:[ \t]+#.*|[ \t]*)(?:\n|$)`)
	unescape := strings.NewReplacer(`\"`, `"`, `\\`, `\`, `\$`, "$", `\n`, "\n", `\r`, "\r", `\t`, "\t")
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimPrefix(text, "\ufeff"))
	var comment []string
	index := map[string]int{}
	for number := 1; text != ""; number++ {
		line, rest, _ := strings.Cut(text, "\n")
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "#") {
			comment, text = append(comment, strings.Fields(strings.Trim(line, "#"))...), rest
			continue
		}
		if m := assignment.FindStringSubmatch(text); m != nil {
			name, doubleQuoted, singleQuoted, bare := m[1], m[2], m[3], m[4] // at most one of the values is not empty
			if _, repeated := index[name]; !repeated {
				index[name], all = len(all), append(all, cluster.SurveyedVariable{Name: name, Comment: strings.Join(comment, " ")})
			}
			all[index[name]].Example = unescape.Replace(doubleQuoted) + singleQuoted + strings.TrimSpace(bare)
			rest = text[len(m[0]):]
			number += strings.Count(doubleQuoted+singleQuoted, "\n")
		} else if line != "" {
			invalid = append(invalid, number)
		}
		comment, text = nil, rest
	}
	return all, invalid
}
