package alertcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/secretinput"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

const receiversPath = "/skep/alert-receivers"

const alertAddHelp = `Add a receiver of alerts, or replace the settings of one, and send it a test message.

  --type webhook     https://HOST/PATH gets signed JSON (the default)
  --type slack       https://HOST/PATH is an incoming webhook of Slack or a compatible chat
  --type ntfy        https://[USER:PASSWORD@]HOST/TOPIC
  --type mail        smtp://[USER:PASSWORD@]HOST[:PORT] with STARTTLS, smtps:// or smtp+plain://
  --type heartbeat   https://HOST/PATH is called while the swarm has a leader

The URL is stored like a secret and never shown again. --url-file keeps it out of the
shell's history.`

// receiverCommands returns the commands of `skep alert` about receivers.
func receiverCommands(docker command.Cli) []*cobra.Command {
	return []*cobra.Command{
		addCommand(docker),
		{
			Use: "receivers", Short: "List the receivers, and whether they work", Args: dockercli.NoArgs,
			RunE: func(cmd *cobra.Command, _ []string) error { return listReceivers(cmd.Context(), docker) },
		},
		{
			Use: "test [NAME...]", Short: "Send a test message to some receivers, or to all",
			RunE: func(cmd *cobra.Command, names []string) error { return testReceivers(cmd.Context(), docker, names) },
		},
		{
			Use: "rm NAME [NAME...]", Aliases: []string{"remove"}, Short: "Remove receivers", Args: dockercli.RequiresMinArgs(1),
			RunE: func(cmd *cobra.Command, names []string) (failed error) {
				for _, name := range names {
					err := rawapi.CallJSON(cmd.Context(), docker.Client(), "DELETE", receiversPath+"/"+name, nil, nil)
					if failed = errors.Join(failed, err); err == nil {
						fmt.Fprintln(docker.Out(), name)
					}
				}
				return failed
			},
		},
	}
}

func addCommand(docker command.Cli) *cobra.Command {
	var spec cluster.ReceiverSpec
	var urlFile, secretFile, caFile string
	var noTest bool
	cmd := &cobra.Command{Use: "add [OPTIONS] NAME [URL]", Short: "Add a receiver of alerts", Long: alertAddHelp, Args: dockercli.RequiresRangeArgs(1, 2)}
	f := cmd.Flags()
	f.StringVar((*string)(&spec.Type), "type", "",
		"Type of the receiver: webhook, slack, ntfy, mail or heartbeat (default: mail for an SMTP URL, otherwise webhook)")
	f.StringVar(&urlFile, "url-file", "", "Read the URL from a file")
	f.StringSliceVar(&spec.Stacks, "stack", nil, "Send only the alerts of the services of these stacks")
	f.BoolVar(&spec.Logs, "logs", false, "Include the last log lines of a failed task, which may contain secrets")
	f.StringVar(&caFile, "ca-cert", "", "File with the certificate of a private CA")
	f.StringVar(&secretFile, "secret-file", "", "Webhook: file with the signing secret in base64 (default: a new one is printed)")
	f.StringVar(&spec.From, "from", "", "Mail: address of the sender")
	f.StringArrayVar(&spec.To, "to", nil, "Mail: address of a recipient")
	f.DurationVar(&spec.Every, "every", 0, "Heartbeat: time between two requests (default 1m)")
	f.BoolVar(&noTest, "no-test", false, "Do not send a test message")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if (len(args) == 2) == (urlFile != "") {
			return errors.New("give either a URL or --url-file")
		}
		if f.Changed("stack") && len(spec.Stacks) == 0 {
			return errors.New("--stack is empty: leave it out for the whole swarm")
		}
		spec.Name, spec.URL = args[0], args[len(args)-1]
		for to, file := range map[*string]string{&spec.URL: urlFile, &spec.Secret: secretFile, &spec.CACert: caFile} {
			if file != "" {
				if *to, err = secretinput.ReadCredential(file); err != nil {
					return err
				}
			}
		}
		var r cluster.ReceiverStatus
		if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", receiversPath, spec, &r); err != nil {
			return err
		}
		if r.Secret != "" {
			fmt.Fprintf(docker.Out(), "Messages are signed with this secret, which is not shown again: %s\n", r.Secret)
		}
		for _, stack := range spec.Stacks {
			only := client.ServiceListOptions{Filters: client.Filters{}.Add("label", cluster.LabelStack+"="+stack)}
			if found, err := docker.Client().ServiceList(cmd.Context(), only); err == nil && len(found.Items) == 0 {
				fmt.Fprintf(docker.Err(), "There is no stack %s yet.\n", sanitize.Line(stack))
			}
		}
		if noTest {
			fmt.Fprintln(docker.Out(), r.Name)
		} else if err := testReceivers(cmd.Context(), docker, args[:1]); err != nil {
			return fmt.Errorf("%w\nThe receiver is stored. Correct it with the same command, or run: skep alert rm %s", err, r.Name)
		}
		return nil
	}
	return cmd
}

func testReceivers(ctx context.Context, docker command.Cli, names []string) (failed error) {
	if len(names) == 0 {
		var all []cluster.ReceiverStatus
		if err := rawapi.GetJSON(ctx, docker.Client(), receiversPath, &all); err != nil {
			return err
		}
		for _, r := range all {
			names = append(names, r.Name)
		}
	}
	if len(names) == 0 {
		return errors.New("there is no receiver; add one with: skep alert add")
	}
	for _, name := range names {
		var r cluster.ReceiverStatus
		switch err := rawapi.CallJSON(ctx, docker.Client(), "POST", receiversPath+"/"+name+"/test", nil, &r); {
		case err != nil:
			failed = errors.Join(failed, err)
		case r.Err != "":
			failed = errors.Join(failed, fmt.Errorf("%s: the test has failed: %s", name, sanitize.Line(r.Err)))
		default:
			fmt.Fprintf(docker.Out(), "%s: %s has taken the test\n", name, sanitize.Line(r.Server))
		}
	}
	return failed
}

func listReceivers(ctx context.Context, docker command.Cli) error {
	var all []cluster.ReceiverStatus
	if err := rawapi.GetJSON(ctx, docker.Client(), receiversPath, &all); err != nil {
		return err
	}
	w := display.Table(docker.Out(), "NAME\tTYPE\tSERVER\tGETS\tWAITING\tERROR")
	for _, r := range all {
		gets := cmp.Or(strings.Join(r.Stacks, ", "), "all alerts")
		if r.Logs {
			gets += ", with logs"
		} else if r.Type == cluster.ReceiverHeartbeat {
			gets = "a request every " + r.Every.String()
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%d\t%s\n", r.Name, r.Type, sanitize.Line(r.Server), sanitize.Line(gets), r.Waiting, sanitize.Line(r.Err))
	}
	return w.Flush()
}
