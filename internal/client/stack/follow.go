package stack

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path"
	"slices"
	"strings"
	"text/tabwriter"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/opts"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const followLong = `Deploy each new commit of a git branch to a stack

The swarm asks the repository each minute, and when its webhook is called. A new
commit is built and deployed as by 'skep stack deploy --prune'. If it fails, the
last revision that served stays or is restored, and an alert is sent.

Run again, the command changes only the settings that you name. With only STACK
it shows them, and without arguments it lists all stacks that follow git.

The exit code is 0 if the commit serves, 1 if nothing was changed, and 2 if the
stack follows the repository but has not deployed its commit.`

type followFlags struct {
	runWaiter
	spec                       cluster.FollowSpec
	tokenFile, caFile, hostKey string
	paths                      []string
}

func followCommand(docker command.Cli) *cobra.Command {
	f := followFlags{runWaiter: runWaiter{docker: docker}}
	cmd := &cobra.Command{
		Use: "follow [OPTIONS] [STACK [URL]]", Short: "Deploy each new commit of a git branch", Long: followLong, Args: dockercli.RequiresMaxArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd.Context(), cmd.Flags(), args) },
	}
	flags, previews := cmd.Flags(), &f.spec.Previews
	flags.StringVar(&f.spec.Branch, "branch", "", "Branch to deploy (default: that of the repository)")
	flags.StringSliceVar(&f.paths, "path", nil, "Folder, or Compose files, in the repository (default: its top)")
	flags.BoolVar(&f.spec.PushersAreAdmins, "pushers-are-admins", false, "Follow without a seal, which makes everyone who can push root on all nodes")
	flags.StringVar(&f.hostKey, "host-key", "", "Fingerprint of the SSH server's key (default: the one in your known_hosts, or ask)")
	flags.StringVar(&f.tokenFile, "token-file", "", `File with a token for HTTPS and commit statuses; "-" is stdin, and "" removes it`)
	flags.StringVar(&f.caFile, "ca-cert", "", "File with the CA certificate of the server, if no public CA has issued it")
	flags.StringVar(&f.spec.Forge, "forge", "", `What gets commit statuses: "github", "gitlab", "gitea" or "none" (default: by the host's name)`)
	flags.StringVar(&f.spec.ForgeURL, "forge-url", "", "URL of the forge's start page (default: the repository's host)")
	flags.StringSliceVar(&previews.Branches, "previews", nil, `Keep a stack for each branch that matches, such as 'feature/*'; "" removes all`)
	flags.StringVar(&previews.Domain, "preview-domain", "", "Domain below which previews get their host names")
	flags.StringVar(&previews.Login, "preview-login", "", "Users and group:NAME that may visit previews")
	flags.IntVar(&previews.Limit, "preview-limit", 0, "Number of previews (default 3)")
	flags.Var((*opts.MemBytes)(&previews.Memory), "preview-memory", "Memory for the tasks and builds of a preview on each node (default 1g)")
	flags.BoolVar(&previews.Data, "preview-data", false, "Start each preview with a cleaned copy of the stack's data")
	flags.BoolVarP(&f.yes, "yes", "y", false, "Do not ask before a repository replaces the stack's services")
	addJSONFlag(flags, &f.format)
	f.addFlags(flags)
	return cmd
}

func (f *followFlags) run(ctx context.Context, flags *pflag.FlagSet, args []string) error {
	all, err := gitStatuses(ctx, f.docker.Client())
	if err = cmp.Or(checkJSONFlag(f.format), err); err != nil {
		return err
	}
	f.stack = append(args, "")[0]
	old := findStatus(all, f.stack)
	req, changed, err := f.request(flags, cmp.Or(old.Follow, &skepapi.FollowStatus{}).FollowSpec)
	if len(args) == 2 {
		req.URL, changed = args[1], true
	}
	switch {
	case err != nil:
		return err
	case len(args) == 0 && !changed:
		return f.list(all)
	case !stackName.MatchString(f.stack):
		return errs.Invalidf("name the stack first: skep stack follow STACK URL")
	case req.URL == "" && old.Preview != nil:
		return errs.Invalidf("the stack %s is a preview of %s, and has no settings of its own", f.stack, old.Preview.Of)
	case req.URL == "":
		return errs.NotFoundf("the stack %s follows no repository: add its URL", f.stack)
	case !changed && f.format == "json":
		return display.JSONLines(f.docker.Out(), []skepapi.GitStatus{old})
	case !changed:
		printFollow(f.docker.Out(), old, all)
		return nil
	}
	if err := f.confirmReplacement(ctx, old, req.URL); err != nil {
		return err
	}
	var answer skepapi.FollowAnswer
	err = rawapi.CallJSON(ctx, f.docker.Client(), "POST", pathOf(f.stack, "follow"), req, &answer)
	if err == nil && answer.UnknownHostKey != "" {
		if req.HostKey, err = f.trustedHostKey(ctx, answer); err == nil {
			err = rawapi.CallJSON(ctx, f.docker.Client(), "POST", pathOf(f.stack, "follow"), req, &answer)
		}
	}
	if err != nil {
		return err
	}
	printFollow(f.docker.Out(), answer.GitStatus, nil)
	return f.await(ctx, old)
}

// confirmReplacement asks before a deployed stack follows its first repository or one with another name, since that may be a slip.
func (f *followFlags) confirmReplacement(ctx context.Context, old skepapi.GitStatus, url string) error {
	name := func(url string) string {
		return strings.TrimSuffix(path.Base(strings.ReplaceAll(url, ":", "/")), ".git")
	}
	if f.yes || old.Follow != nil && name(old.Follow.URL) == name(url) {
		return nil
	}
	have, err := revision.Read(ctx, f.docker.Client(), f.stack)
	if err != nil || len(have.Services) == 0 {
		return err
	}
	text := fmt.Sprintf("stack %s has %s, which those of the repository would replace", f.stack, english.Count(len(have.Services), "service"))
	if !f.docker.In().IsTerminal() {
		return errs.Conflictf("nothing was changed: the %s; confirm that with --yes", text)
	}
	return Ask(ctx, f.docker, "The "+text+". Continue?")
}

// request returns the settings of a stack with those of the flags, and whether any flag has one.
func (f *followFlags) request(flags *pflag.FlagSet, old cluster.FollowSpec) (r skepapi.FollowRequest, changed bool, err error) {
	r = skepapi.FollowRequest{FollowSpec: old}
	read := func(file string) string {
		if file == "" {
			return ""
		}
		data, readErr := readInput(f.docker, file)
		text := strings.TrimSpace(strings.TrimPrefix(string(data), "\ufeff"))
		if err = cmp.Or(err, readErr); err == nil && text == "" {
			err = errs.Invalidf("%s is empty", file)
		}
		return text
	}
	if flags.Changed("previews") && len(f.spec.Previews.Branches) == 0 {
		r.Previews = cluster.PreviewSpec{}
	}
	for name, set := range map[string]func(){
		"branch":             func() { r.Branch = f.spec.Branch },
		"path":               func() { r.Path = strings.Join(f.paths, ",") },
		"pushers-are-admins": func() { r.PushersAreAdmins = f.spec.PushersAreAdmins },
		"host-key":           func() { r.HostKey = f.hostKey },
		"token-file":         func() { r.Token = new(read(f.tokenFile)) },
		"ca-cert":            func() { r.CA = read(f.caFile) },
		"forge":              func() { r.Forge = f.spec.Forge },
		"forge-url":          func() { r.ForgeURL = f.spec.ForgeURL },
		"previews":           func() { r.Previews.Branches = f.spec.Previews.Branches },
		"preview-domain":     func() { r.Previews.Domain = f.spec.Previews.Domain },
		"preview-login":      func() { r.Previews.Login = f.spec.Previews.Login },
		"preview-limit":      func() { r.Previews.Limit = f.spec.Previews.Limit },
		"preview-memory":     func() { r.Previews.Memory = f.spec.Previews.Memory },
		"preview-data":       func() { r.Previews.Data = f.spec.Previews.Data },
	} {
		if flags.Changed(name) {
			set()
			changed = true
		}
	}
	return r, changed, err
}

// trustedHostKey returns the fingerprint that the leader has seen, if the user's known_hosts has it or the user agrees.
func (f *followFlags) trustedHostKey(ctx context.Context, a skepapi.FollowAnswer) (string, error) {
	host, port, _ := net.SplitHostPort(a.Server)
	if port != "22" {
		host = "[" + host + "]:" + port
	}
	known, _ := exec.CommandContext(ctx, "ssh-keygen", "-l", "-F", host).Output() // empty without ssh or an entry
	if words := strings.Fields(string(known)); slices.Contains(words, a.UnknownHostKey) && !slices.Contains(words, "REVOKED") {
		return a.UnknownHostKey, nil
	}
	text := fmt.Sprintf("%s has the host key %s, which your known_hosts lacks. Compare it with the one that its operator publishes",
		a.Server, a.UnknownHostKey)
	if !f.docker.In().IsTerminal() {
		return "", errs.Invalidf("nothing was changed: %s, and pass it with --host-key", text)
	}
	return a.UnknownHostKey, Ask(ctx, f.docker, text+".\nTrust it?")
}

func (f *followFlags) list(all []skepapi.GitStatus) error {
	all = slices.DeleteFunc(all, func(st skepapi.GitStatus) bool { return st.Follow == nil && st.Preview == nil })
	if f.format == "json" {
		return display.JSONLines(f.docker.Out(), all)
	}
	w := display.Table(f.docker.Out(), "STACK\tBRANCH\tCOMMIT\tOUTCOME\tSOURCE")
	for _, st := range all {
		run, source := st.Runs.Newest().Commit, ""
		if st.Preview != nil {
			source = "preview of " + st.Preview.Of + " at https://" + st.Preview.HostName
		} else if run.Branch, source = st.Follow.Branch, st.Follow.URL; st.Follow.Err != "" {
			source += " (cannot be read)"
		}
		fmt.Fprintf(w, "%s\t%s\t%.7s\t%s\t%s\n", st.Stack, display.Cell(run.Branch), run.ID, stateOf(st), sanitize.Line(source))
	}
	return w.Flush()
}

// printFollow prints the git source of a stack, and its previews among others.
func printFollow(out io.Writer, st skepapi.GitStatus, others []skepapi.GitStatus) {
	f, w := st.Follow, tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	defer w.Flush()
	row := func(name, value string) {
		if value != "" {
			fmt.Fprintf(w, "  %s:\t%s\n", name, sanitize.Line(value))
		}
	}
	fmt.Fprintf(out, "Stack %s follows %s.\n", st.Stack, sanitize.Line(cmp.Or(f.Branch, "the default branch")+" of "+f.URL))
	if run := st.Runs.Newest(); f.Draft {
		row("Draft", "not deployed yet: 'skep stack redeploy "+st.Stack+"' deploys it")
	} else if run.Number != 0 && !st.Due {
		row("Newest commit", fmt.Sprintf("%.7s, %s", run.Commit.ID, stateOf(st)))
	}
	row("Path", f.Path)
	row("Deploy key (read-only)", f.DeployKey)
	row("Host key", f.HostKey)
	row("Webhook URL", cmp.Or(f.WebhookURL, "shown to admins, after 'skep access enable'"))
	row("Commit statuses", cmp.Or(f.StatusTo, "off"))
	row("age recipient", f.AgeRecipient)
	if p := f.Previews; len(p.Branches) > 0 {
		row("age recipient of previews", f.PreviewAgeRecipient)
		row("Previews", fmt.Sprintf("up to %d of %s, below %s, for %s", p.Limit, strings.Join(p.Branches, ", "), p.Domain, p.Login))
	}
	for _, other := range others {
		if p := other.Preview; p != nil && p.Of == st.Stack {
			row("Preview", fmt.Sprintf("%s: https://%s (%s)", p.Branch, p.HostName, stateOf(other)))
		}
	}
	for _, line := range f.Skipped {
		row("No preview", line)
	}
	if f.PushersAreAdmins {
		row("Warning", "the stack is not sealed, so everyone who can push is root on all nodes")
	}
	if strings.HasPrefix(f.URL, "http://") || strings.HasPrefix(f.URL, "git://") {
		row("Warning", "the connection is not encrypted, so anyone on its path can deploy")
	}
	row("Cannot be read", f.Err)
}

func unfollowCommand(docker command.Cli) *cobra.Command {
	var keys bool
	cmd := &cobra.Command{
		Use: "unfollow [OPTIONS] STACK", Short: "Stop deploying commits to a stack", Args: dockercli.ExactArgs(1),
		Long: "Stop deploying commits to a stack\n\nThe stack keeps running. Its previews are removed with their volumes, and the swarm\n" +
			"forgets its deploy key, token and webhook URL.",
		RunE: func(cmd *cobra.Command, args []string) error {
			path := pathOf(args[0], "follow")
			if keys {
				path += "?keys=1"
			}
			all, _ := gitStatuses(cmd.Context(), docker.Client()) // only for the output
			if err := cmp.Or(checkName(args[0]), rawapi.CallJSON(cmd.Context(), docker.Client(), "DELETE", path, nil, nil)); err != nil {
				return err
			}
			fmt.Fprintf(docker.Out(), "Stack %s no longer follows git. Its services keep running.\n", args[0])
			for _, st := range all {
				if st.Preview != nil && st.Preview.Of == args[0] {
					fmt.Fprintln(docker.Out(), "Removing preview", st.Stack)
				}
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&keys, "remove-age-keys", false, "Also delete its age keys, without which the swarm cannot read its files *.age")
	return cmd
}
