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
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/secretinput"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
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

const updateHelp = `Change the given settings of a receiver, keep the others, and send it a test message.
--stack and --to replace their lists. To remove a setting, use --stack "", --ca-cert ""
or --logs=false. --secret-file "" creates a new secret.`

// receiverCommand returns `skep alert receiver`.
func receiverCommand(docker command.Cli) *cobra.Command {
	group := dockerlib.Group(docker, &cobra.Command{Use: "receiver", Short: "Manage the receivers of alerts"})
	dockerlib.Add(group, addCommand(docker), updateCommand(docker), listReceiversCommand(docker), testCommand(docker), removeCommand(docker))
	return group
}

func listReceiversCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{Use: "ls [OPTIONS]", Aliases: []string{"list"}, Short: "List the receivers, and whether they work", Args: dockercli.NoArgs}
	asJSON := display.FormatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return listReceivers(cmd.Context(), docker, *asJSON) }
	return cmd
}

func testCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "test [NAME...]", Short: "Send a test message to some receivers, or to all",
		RunE: func(cmd *cobra.Command, names []string) error { return testReceivers(cmd.Context(), docker, names) },
	}
}

func removeCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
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
	}
}

// receiverOptions are the flags of `skep alert receiver add` and `update`.
type receiverOptions struct {
	spec                        cluster.ReceiverSpec
	urlFile, secretFile, caFile string
	noTest                      bool
}

func (o *receiverOptions) add(f *pflag.FlagSet) {
	f.StringVar((*string)(&o.spec.Type), "type", "",
		"Type of the receiver: webhook, slack, ntfy, mail or heartbeat (default: mail for an SMTP URL, otherwise webhook)")
	f.StringVar(&o.urlFile, "url-file", "", "Read the URL from a file")
	f.StringSliceVar(&o.spec.Stacks, "stack", nil, "Send only the alerts of the services of these stacks")
	f.BoolVar(&o.spec.Logs, "logs", false, "Include the last log lines of a failed task, which may contain secrets")
	f.StringVar(&o.caFile, "ca-cert", "", "File with the certificate of a private CA")
	f.StringVar(&o.secretFile, "secret-file", "", "Webhook: file with the signing secret in base64 (default: a new one is printed)")
	f.StringVar(&o.spec.From, "from", "", "Mail: address of the sender")
	f.StringArrayVar(&o.spec.To, "to", nil, "Mail: address of a recipient")
	f.DurationVar(&o.spec.Every, "every", 0, "Heartbeat: time between two requests (default 1m)")
	f.BoolVar(&o.noTest, "no-test", false, "Do not send a test message")
}

// read completes the spec with the arguments and the files.
func (o *receiverOptions) read(args []string) (err error) {
	o.spec.Name, o.spec.URL = args[0], strings.Join(args[1:], "")
	for to, file := range map[*string]string{&o.spec.URL: o.urlFile, &o.spec.Secret: o.secretFile, &o.spec.CACert: o.caFile} {
		if file != "" {
			if *to, err = secretinput.ReadCredential(file); err != nil {
				return err
			}
		}
	}
	return nil
}

var errOneURL = errors.New("give either a URL or --url-file")

func addCommand(docker command.Cli) *cobra.Command {
	var o receiverOptions
	cmd := &cobra.Command{Use: "add [OPTIONS] NAME [URL]", Short: "Add a receiver of alerts", Long: alertAddHelp, Args: dockercli.RequiresRangeArgs(1, 2)}
	o.add(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if (len(args) == 2) == (o.urlFile != "") {
			return errOneURL
		}
		if cmd.Flags().Changed("stack") && len(o.spec.Stacks) == 0 {
			return errors.New("--stack is empty: leave it out for the whole swarm")
		}
		if err := o.read(args); err != nil {
			return err
		}
		return o.send(cmd.Context(), docker, receiversPath, o.spec)
	}
	return cmd
}

func updateCommand(docker command.Cli) *cobra.Command {
	var o receiverOptions
	cmd := &cobra.Command{Use: "update [OPTIONS] NAME [URL]", Short: "Change the settings of a receiver", Long: updateHelp, Args: dockercli.RequiresRangeArgs(1, 2)}
	o.add(cmd.Flags())
	dockerlib.HideDefaults(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 2 && o.urlFile != "" {
			return errOneURL
		}
		if err := o.read(args); err != nil {
			return err
		}
		s, given := o.spec, cmd.Flags().Changed
		return o.send(cmd.Context(), docker, receiversPath+"/"+s.Name+"/update", skepapi.ReceiverChange{
			Type: optional(given("type"), s.Type), URL: optional(len(args) == 2 || given("url-file"), s.URL),
			Secret: optional(given("secret-file"), s.Secret), CACert: optional(given("ca-cert"), s.CACert),
			Stacks: optional(given("stack"), s.Stacks), Logs: optional(given("logs"), s.Logs),
			From: optional(given("from"), s.From), To: optional(given("to"), s.To), Every: optional(given("every"), s.Every),
		})
	}
	return cmd
}

// optional returns a pointer to the value if it was given, and otherwise nil.
func optional[T any](given bool, value T) *T {
	if !given {
		return nil
	}
	return &value
}

// send posts a receiver or its change, and tests the result.
func (o *receiverOptions) send(ctx context.Context, docker command.Cli, path string, body any) error {
	var r skepapi.ReceiverStatus
	if err := rawapi.CallJSON(ctx, docker.Client(), "POST", path, body, &r); err != nil {
		return err
	}
	if r.Secret != "" {
		fmt.Fprintf(docker.Out(), "Messages are signed with this secret, which is not shown again: %s\n", r.Secret)
	}
	for _, stack := range o.spec.Stacks {
		only := client.ServiceListOptions{Filters: client.Filters{}.Add("label", cluster.LabelStack+"="+stack)}
		if found, err := docker.Client().ServiceList(ctx, only); err == nil && len(found.Items) == 0 {
			fmt.Fprintf(docker.Err(), "There is no stack %s yet.\n", sanitize.Line(stack))
		}
	}
	if o.noTest {
		fmt.Fprintln(docker.Out(), r.Name)
	} else if err := testReceivers(ctx, docker, []string{r.Name}); err != nil {
		return fmt.Errorf("%w\nThe receiver is stored. Correct it with 'skep alert receiver update', or run: skep alert receiver rm %s", err, r.Name)
	}
	return nil
}

func testReceivers(ctx context.Context, docker command.Cli, names []string) (failed error) {
	if len(names) == 0 {
		var all []skepapi.ReceiverStatus
		if err := rawapi.GetJSON(ctx, docker.Client(), receiversPath, &all); err != nil {
			return err
		}
		for _, r := range all {
			names = append(names, r.Name)
		}
	}
	if len(names) == 0 {
		return errors.New("there is no receiver; add one with: skep alert receiver add")
	}
	for _, name := range names {
		var r skepapi.ReceiverStatus
		switch err := rawapi.CallJSON(ctx, docker.Client(), "POST", receiversPath+"/"+name+"/test", nil, &r); {
		case err != nil:
			failed = errors.Join(failed, err)
		case r.Err != "":
			failed = errors.Join(failed, fmt.Errorf("%s: the test has failed: %s", name, sanitize.Line(r.Err)))
		default:
			fmt.Fprintf(docker.Out(), "Test message sent to %s at %s.\n", name, sanitize.Line(r.Server))
		}
	}
	return failed
}

func listReceivers(ctx context.Context, docker command.Cli, asJSON bool) error {
	var all []skepapi.ReceiverStatus
	if err := rawapi.GetJSON(ctx, docker.Client(), receiversPath, &all); err != nil {
		return err
	}
	if asJSON {
		return display.JSONLines(docker.Out(), all)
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
