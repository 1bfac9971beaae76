// Package alertcmd has `skep alert`: alerts, their mutes and their receivers.
package alertcmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/days"
)

const alertHelp = `The swarm sends one message when a problem begins and one when it ends: for services that
lack replicas, failed updates, jobs, backups and certificates, lost nodes and disks that fill.

    skep alert receiver add --type ntfy phone https://ntfy.example.com/swarm`

// Command returns `skep alert`, a group that docker does not have.
func Command(docker command.Cli) *cobra.Command {
	cmd := dockerlib.Group(docker, &cobra.Command{
		Use: "alert", Short: "Manage alerts, and send them to a webhook, Slack, ntfy or email", Long: alertHelp,
		Annotations: map[string]string{"swarm": "manager"},
	})
	dockerlib.Add(cmd, listCommand(docker), muteCommand(docker, true), muteCommand(docker, false), receiverCommand(docker))
	return cmd
}

func listCommand(docker command.Cli) *cobra.Command {
	var all bool
	var asJSON *bool
	cmd := &cobra.Command{
		Use: "ls [OPTIONS]", Aliases: []string{"list"}, Short: "List active alerts", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list skepapi.AlertList
			if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/alerts", &list); err != nil {
				return err
			}
			list.Alerts = slices.DeleteFunc(list.Alerts, func(a skepapi.AlertStatus) bool { return !all && a.State == skepapi.AlertResolved })
			if *asJSON {
				return json.NewEncoder(docker.Out()).Encode(list)
			}
			if list.Receivers == 0 {
				defer fmt.Fprintln(docker.Err(), "No receiver is told of problems. An admin adds one with: skep alert receiver add")
			}
			return printAlerts(docker.Out(), list)
		},
	}
	cmd.Flags().BoolVarP(&all, "all", "a", false, "Also list the alerts that have ended in the last week")
	asJSON = display.FormatFlag(cmd)
	return cmd
}

func printAlerts(out io.Writer, list skepapi.AlertList) error {
	w := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	if len(list.Alerts) == 0 {
		fmt.Fprintln(w, "There are no alerts.")
	} else {
		fmt.Fprintln(w, "STATE\tSINCE\tPROBLEM\tREASON")
	}
	for _, a := range list.Alerts {
		state := string(a.State)
		if a.State == skepapi.AlertResolved {
			state += " after " + a.Ended.Sub(a.Since).Round(time.Second).String()
		} else if a.Cause != "" {
			state += " with " + cmp.Or(a.CauseKind, "node") + " " + a.Cause
		}
		fmt.Fprintf(w, "%s\t%s ago\t%s\t%s\n", sanitize.Line(state), units.HumanDuration(time.Since(a.Since)), sanitize.Line(a.Title), sanitize.Line(a.Reason))
	}
	for _, m := range list.Mutes {
		fmt.Fprintln(w, describeMute(m))
	}
	return w.Flush()
}

func describeMute(m cluster.Mute) string {
	return fmt.Sprintf("Muted until %s: %s", m.Until.Local().Format("2006-01-02 15:04 MST"), sanitize.Line(cmp.Or(m.Target, "the whole swarm")))
}

// muteCommand returns `skep alert mute` if mute is set, and otherwise `skep alert unmute`.
func muteCommand(docker command.Cli, mute bool) *cobra.Command {
	var all bool
	length := "0"
	cmd := &cobra.Command{Use: "unmute [OPTIONS] [SERVICE|STACK|NODE...]", Short: "Send muted alerts again"}
	cmd.Flags().BoolVar(&all, "all", false, "Apply to the whole swarm instead of named services, stacks or nodes")
	if mute {
		cmd.Use, cmd.Short = "mute [OPTIONS] [SERVICE|STACK|NODE...]", "Mute alerts for a period of time"
		cmd.Long = "Mute the alerts of services, stacks or nodes for a period of time. Alerts that are still\nactive when it ends are sent then."
		cmd.Flags().StringVar(&length, "for", "1h", "Duration of the mute, such as 30m, 8h or 2d")
	}
	cmd.RunE = func(cmd *cobra.Command, targets []string) (failed error) {
		duration, err := days.ParseDuration(length)
		switch {
		case all == (len(targets) > 0) || slices.Contains(targets, ""):
			return errors.New("name services, stacks or nodes, or use --all")
		case err != nil || mute && duration <= 0:
			return errors.New("--for must be a positive time, such as 30m, 8h or 2d")
		case all:
			targets = []string{""} // the whole swarm
		}
		for _, target := range targets {
			var m cluster.Mute
			switch err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", "/skep/alerts/mute", skepapi.MuteRequest{Target: target, For: duration}, &m); {
			case err != nil:
				failed = errors.Join(failed, err)
			case mute:
				fmt.Fprintln(docker.Out(), describeMute(m))
			default:
				fmt.Fprintln(docker.Out(), sanitize.Line(cmp.Or(m.Target, "the whole swarm")))
			}
		}
		return failed
	}
	return cmd
}
