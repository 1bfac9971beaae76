package install

import (
	"bytes"
	"cmp"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
)

// manPages appends the man pages of a command and its subcommands.
func manPages(all []file, cmd *cobra.Command) []file {
	name := manPageName(cmd) + ".1"
	all = append(all, file{path: filepath.Join(manuals, name), content: manPage(cmd), mode: 0o644})
	for _, sub := range listedCommands(cmd) {
		all = manPages(all, sub)
	}
	return all
}

// listedCommands returns the subcommands that the help lists.
func listedCommands(cmd *cobra.Command) (subs []*cobra.Command) {
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() && !sub.IsAdditionalHelpTopicCommand() {
			subs = append(subs, sub)
		}
	}
	return subs
}

// manPageName returns the name of a command's man page.
func manPageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// manPage converts the help of a command to a man page.
func manPage(cmd *cobra.Command) []byte {
	var b bytes.Buffer
	line := func(format string, words ...any) { fmt.Fprintf(&b, format+"\n", words...) }
	line(`.TH "%s" "1" "" "skep" "skep"`, strings.ToUpper(manPageName(cmd)))
	line(".SH NAME\n%s \\- %s", roff(manPageName(cmd)), roff(cmd.Short))
	path := cmd.CommandPath()
	line(".SH SYNOPSIS\n.B %s\n%s", roff(path), roff(strings.TrimSpace(strings.TrimPrefix(cmd.UseLine(), path))))
	line(".SH DESCRIPTION")
	for paragraph := range strings.SplitSeq(strings.TrimSpace(cmp.Or(cmd.Long, cmd.Short)), "\n\n") {
		if strings.Contains("\n"+paragraph, "\n ") { // an example
			line(".PP\n.nf\n%s\n.fi", roff(paragraph))
			continue
		}
		line(".PP\n%s", roff(paragraph))
	}
	if subs := listedCommands(cmd); len(subs) > 0 {
		line(".SH COMMANDS")
		for _, sub := range subs {
			line(".TP\n\\fB%s\\fP(1)\n%s", roff(manPageName(sub)), roff(sub.Short))
		}
	}
	// FlagUsages returns lines such as "  -d, --detach   What it does", with further lines
	// indented.
	options := ""
	for l := range strings.Lines(cmd.NonInheritedFlags().FlagUsages()) {
		flag, description, _ := strings.Cut(strings.TrimSpace(l), "  ")
		if !strings.HasPrefix(flag, "-") {
			options += ".br\n" + roff(strings.TrimSpace(l)) + "\n"
			continue
		}
		options += ".TP\n.B " + roff(flag) + "\n" + roff(strings.TrimSpace(description)) + "\n"
	}
	if options != "" {
		line(".SH OPTIONS\n%s", strings.TrimSuffix(options, "\n"))
	}
	if cmd.HasParent() {
		line(".SH SEE ALSO\n\\fB%s\\fP(1)", roff(manPageName(cmd.Parent())))
	}
	return b.Bytes()
}

// roff escapes text for roff.
func roff(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`, "\n.", "\n\\&.", "\n'", "\n\\&'").Replace(text)
	if strings.HasPrefix(text, ".") || strings.HasPrefix(text, "'") {
		return `\&` + text
	}
	return text
}
