package stack

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/formatter"
	flagshelp "github.com/docker/cli/cli/flags"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"
)

func historyCommand(docker command.Cli) *cobra.Command {
	var format string
	var commits, log bool
	cmd := &cobra.Command{
		Use: "history [OPTIONS] STACK [COMMIT]", Short: "List the revisions and commits of a stack",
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
			statuses, err := gitStatuses(cmd.Context(), docker.Client())
			git := findStatus(statuses, args[0])
			switch {
			case err != nil && (log || commits):
				return err
			case log:
				return writeRunLog(cmd.Context(), docker, git, cmp.Or(args[1:]...))
			case commits:
				return writeRuns(docker.Out(), git.Runs, format)
			}
			all, err := Client{API: docker.Client()}.Revisions(cmd.Context(), args[0])
			if len(git.Runs) > 0 && format == "" {
				if writeErr := writeRuns(docker.Out(), git.Runs, ""); writeErr != nil || errdefs.IsNotFound(err) {
					return writeErr
				}
				fmt.Fprintln(docker.Out())
			}
			if err != nil {
				return err
			}
			return writeHistory(docker, all, format)
		},
	}
	cmd.Flags().StringVar(&format, "format", "", flagshelp.FormatHelp)
	cmd.Flags().BoolVar(&commits, "commits", false, "List only the commits of a stack that follows git")
	cmd.Flags().BoolVar(&log, "log", false, "Print the log of the build and deploy of COMMIT, or of the newest one")
	return cmd
}

const (
	historyTable formatter.Format = "table {{.Revision}}\t{{.Deployed}}\t{{.Services}}\t{{.Changes}}"
	commitsTable formatter.Format = "table {{.Revision}}\t{{.Deployed}}\t{{.Services}}\t{{.Commit}}\t{{.Changes}}"
)

func writeHistory(docker command.Cli, all []deploy.Revision, format string) error {
	f := formatter.Format(format)
	if f == "" || f == formatter.TableFormatKey {
		f = historyTable
		if slices.ContainsFunc(all, func(r deploy.Revision) bool { return r.Commit != "" }) {
			f = commitsTable
		}
		if slices.ContainsFunc(all, func(r deploy.Revision) bool { return r.Result() != "" }) {
			f += "\t{{.Result}}"
		}
	}
	head := &revisionLine{HeaderContext: formatter.HeaderContext{Header: formatter.SubHeaderContext{
		"Revision": "REVISION", "Deployed": "DEPLOYED", "Services": "SERVICES", "Commit": "COMMIT", "Changes": "CHANGES", "Result": "RESULT",
	}}}
	out := formatter.Context{Output: docker.Out(), Format: f}
	return out.Write(head, func(line func(formatter.SubContext) error) error {
		for _, r := range all {
			if err := line(&revisionLine{r: r}); err != nil {
				return err
			}
		}
		return nil
	})
}

// revisionLine has the fields of a revision for templates of --format, as methods.
type revisionLine struct {
	formatter.HeaderContext
	r deploy.Revision
}

// MarshalJSON writes the line's fields.
func (l *revisionLine) MarshalJSON() ([]byte, error) { return formatter.MarshalJSON(l) }

// Revision returns the revision's number.
func (l *revisionLine) Revision() string { return strconv.Itoa(l.r.Number) }

// Deployed returns the revision's age.
func (l *revisionLine) Deployed() string {
	return units.HumanDuration(time.Since(l.r.Made)) + " ago"
}

// Services returns the number of services.
func (l *revisionLine) Services() string { return strconv.Itoa(len(l.r.Stack.Services)) }

// Commit returns the git commit of the source that was built.
func (l *revisionLine) Commit() string { return l.r.Commit }

// Changes returns the description of the changes.
func (l *revisionLine) Changes() string { return l.r.Summary() }

// Result returns why the deploy failed, or what its watch found.
func (l *revisionLine) Result() string { return l.r.Result() }
