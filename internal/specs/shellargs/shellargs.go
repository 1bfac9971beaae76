// Package shellargs reads the arguments with which a shell is started, as in an entrypoint "sh -c SCRIPT".
package shellargs

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

// Invocation is the start of a shell.
type Invocation struct {
	// Inline means that the shell has the option -c. Its first operand is then a script, and otherwise the name of one.
	Inline bool
	// Operands are the words after the options.
	Operands []string
}

// Parse returns the invocation in the words of a command, and whether that starts a shell.
func Parse(words []string) (call Invocation, isShell bool) {
	if len(words) > 1 && path.Base(words[0]) == "busybox" {
		words = words[1:]
	}
	if len(words) == 0 || !slices.Contains([]string{"sh", "dash", "bash", "ash", "ksh", "zsh"}, path.Base(words[0])) {
		return call, false
	}

	rest := words[1:]
	for len(rest) > 0 && (strings.HasPrefix(rest[0], "-") || strings.HasPrefix(rest[0], "+")) {
		option := rest[0]
		rest = rest[1:]
		if option == "--" {
			break
		}
		if strings.HasPrefix(option, "--") {
			continue
		}

		call.Inline = call.Inline || strings.Contains(option, "c")
		if strings.ContainsAny(option, "oO") && len(rest) > 0 { // as in "-eo pipefail"
			rest = rest[1:]
		}
	}

	call.Operands = rest
	return call, true
}

// EntrypointFor returns the part of an entrypoint behind which a command runs. That is all of it, unless it ends in a
// shell with -c that would ignore the command or some of its words.
func EntrypointFor(entrypoint, command []string) []string {
	for i := range entrypoint {
		call, _ := Parse(entrypoint[i:])
		if !call.Inline {
			continue
		}

		operands := slices.Concat(call.Operands, command)
		if len(operands) > 1 && !usesArguments(operands[0]) {
			return entrypoint[:i]
		}

		break
	}

	return entrypoint
}

var (
	allArguments = regexp.MustCompile(`\$\{?[@*]`)
	oneArgument  = regexp.MustCompile(`\$\{?[0-9]`)
	quotedText   = regexp.MustCompile(`"[^"]*"|'[^']*'`)
)

// usesArguments reports whether a script refers to its arguments. A $1 in single quotes is for another program, such as awk.
func usesArguments(script string) bool {
	expanded := quotedText.ReplaceAllStringFunc(script, func(text string) string {
		if text[0] == '\'' {
			return ""
		}
		return text
	})

	return allArguments.MatchString(script) || oneArgument.MatchString(expanded)
}

// tryPipefail runs the shell $0 with the option pipefail. The sh of Debian 12 lacks that option, but its images have bash.
const tryPipefail = `for shell in "$0" bash; do "$shell" -o pipefail -c : 2>/dev/null && exec "$shell" -o pipefail "$@"; done; exec "$0" "$@"`

// WithPipefail returns a command whose script, if it has a pipe, fails when any program in that pipe does.
func WithPipefail(command []string) []string {
	call, _ := Parse(command)
	hasPipe := call.Inline && len(call.Operands) > 0 && strings.Contains(strings.ReplaceAll(call.Operands[0], "||", ""), "|")
	if !hasPipe {
		return command
	}
	if path.Base(command[0]) == "busybox" {
		return slices.Concat(command[:2], []string{"-o", "pipefail"}, command[2:])
	}

	return slices.Concat([]string{command[0], "-c", tryPipefail}, command)
}
