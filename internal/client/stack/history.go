package stack

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/formatter"
	flagshelp "github.com/docker/cli/cli/flags"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

func historyCommand(docker command.Cli) *cobra.Command {
	var format string
	var commits, log bool
	cmd := &cobra.Command{
		Use: "history [OPTIONS] STACK [COMMIT]", Short: "List the revisions of a stack",
		Args: func(cmd *cobra.Command, args []string) error {
			if log {
				return dockercli.RequiresRangeArgs(1, 2)(cmd, args)
			}
			return dockercli.ExactArgs(1)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkName(args[0]); err != nil {
				return err
			}

			h, err := readHistory(cmd.Context(), docker.Client(), args[0], 0)
			switch {
			case err != nil:
				return err
			case log:
				return writeRunLog(cmd.Context(), docker, args[0], h.Revisions.Commits(), cmp.Or(args[1:]...))
			case commits:
				return writeHistory(cmd.Context(), docker, args[0], h.Revisions, h.Revisions.Commits(), format)
			case len(h.Revisions) == 0:
				if _, err := (Client{API: docker.Client()}).Contents(cmd.Context(), args[0]); err != nil { // there is no such stack
					return err
				}
			}
			return writeHistory(cmd.Context(), docker, args[0], h.Revisions, h.Revisions, format)
		},
	}
	cmd.Flags().StringVar(&format, "format", "", flagshelp.FormatHelp)
	cmd.Flags().BoolVar(&commits, "commits", false, "List only the commits of a stack that follows git")
	cmd.Flags().BoolVar(&log, "log", false, "Print the log of the build and deploy of COMMIT, or of the newest one")
	return cmd
}

// writeHistory lists some revisions of a stack's history, the newest first.
func writeHistory(ctx context.Context, docker command.Cli, stack string, h, listed cluster.History, format string) error {
	listed = slices.Clone(listed)
	slices.Reverse(listed)
	if format == formatter.JSONFormatKey {
		return display.JSONLines(docker.Out(), listed)
	}

	// Only the contents have the number of services, and the commit of a deploy by hand. Not every client may read them.
	have, err := revision.Read(ctx, docker.Client(), stack)
	if err != nil {
		return err
	}
	var lines []*revisionLine
	for _, r := range listed {
		lines = append(lines, &revisionLine{h: h, record: r, content: cmp.Or(have.Content(r.ConfigID), &revision.Content{})})
	}

	f := formatter.Format(format)
	if f == "" || f == formatter.TableFormatKey {
		f = defaultColumns(lines)
	}
	head := &revisionLine{HeaderContext: formatter.HeaderContext{Header: formatter.SubHeaderContext{
		"Revision": "REVISION", "Deployed": "DEPLOYED", "By": "BY", "Phase": "PHASE", "Services": "SERVICES", "Commit": "COMMIT",
		"Changes": "CHANGES", "Result": "RESULT", "Number": "NUMBER", "Stack": "STACK", "Cause": "CAUSE", "Who": "WHO",
	}}}
	out := formatter.Context{Output: docker.Out(), Format: f}
	return out.Write(head, func(write func(formatter.SubContext) error) error {
		for _, line := range lines {
			if err := write(line); err != nil {
				return err
			}
		}
		return nil
	})
}

// defaultColumns returns the format of the table, without the columns that would be empty.
func defaultColumns(lines []*revisionLine) formatter.Format {
	f := formatter.Format("table {{.Revision}}\t{{.Deployed}}\t{{.By}}")
	if slices.ContainsFunc(lines, func(l *revisionLine) bool { return l.Commit() != "" }) {
		f += "\t{{.Commit}}"
	}
	f += "\t{{.Changes}}"
	if slices.ContainsFunc(lines, func(l *revisionLine) bool { return l.Result() != "" }) {
		f += "\t{{.Result}}"
	}
	return f
}

// record lets revisionLine embed a revision beside its method Revision.
type record = cluster.Revision

// revisionLine is a revision for templates of --format. They get the fields of its JSON, unless a column has that name.
type revisionLine struct {
	formatter.HeaderContext
	*record
	h       cluster.History
	content *revision.Content // zero if it is not kept, or the client may not read it
}

// MarshalJSON writes the revision.
func (l *revisionLine) MarshalJSON() ([]byte, error) { return json.Marshal(l.record) }

// Revision returns the revision's number.
func (l *revisionLine) Revision() string { return strconv.Itoa(l.record.Number) }

// Deployed returns the revision's age.
func (l *revisionLine) Deployed() string {
	return units.HumanDuration(time.Since(l.record.Began())) + " ago"
}

// By returns who has asked for the revision.
func (l *revisionLine) By() string { return sanitize.Line(revision.Who(l.record)) }

// Phase returns how far the revision is, or how it has ended.
func (l *revisionLine) Phase() string { return revision.Status(l.record) }

// Services returns the number of services, or "" if that is not known.
func (l *revisionLine) Services() string {
	if l.content.Stack == nil {
		return ""
	}
	return strconv.Itoa(len(l.content.Stack.Services))
}

// Commit returns the git commit of the source that was built.
func (l *revisionLine) Commit() string {
	return cmp.Or(fmt.Sprintf("%.7s", l.record.Commit.ID), l.content.Commit)
}

// Changes says what the revision is and changes, after its phase unless it serves.
func (l *revisionLine) Changes() string {
	text := l.record.Changes
	switch commit := l.record.Commit; {
	case l.record.Cause == cluster.ByCommit && commit.Subject != "":
		text = display.Cell(commit.Subject) + " (" + display.Cell(commit.Author) + ")"
	case l.record.Cause != cluster.ByHand:
		text = revision.Title(l.record)
	}

	if !l.record.Phase.Serves() {
		text = "(" + l.Phase() + ") " + text
	}
	return sanitize.Line(strings.TrimSpace(text))
}

// maxBuildResult is how many bytes the table shows of the error of a build, which may quote a script and its output.
const maxBuildResult = 160

// Result returns why the revision has failed or waits, or what its checks have found.
func (l *revisionLine) Result() string {
	text := sanitize.Line(revision.Result(l.h, l.record))
	if !l.record.FailedWith(cluster.FailedBuild) || len(text) <= maxBuildResult {
		return text
	}

	return fmt.Sprintf("%s See 'skep stack history --log %s %s'", sanitize.Shorten(text, maxBuildResult), l.record.Stack, l.Commit())
}
