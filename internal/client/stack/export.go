package stack

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/writer"
	"github.com/skep-dev/skep/internal/errs"
)

const exportLong = `Export a running stack or services as a Compose file

Deploying the file changes nothing, and Docker 20.10 and newer can read it too.
Secrets are declared as external. Warnings on stderr and a comment in the file list
what Compose cannot express, what Docker ignores or refuses, and what another swarm
needs first.

If a stack and a service have the same name, the stack is exported. A service that
is in no stack cannot join one: deploying the file creates a second service, called
STACK_SERVICE.`

func exportCommand(docker command.Cli, read Reader) *cobra.Command {
	var configDir string
	cmd := &cobra.Command{
		Use: "export [OPTIONS] STACK | SERVICE [SERVICE...]", Short: "Export a running stack or services as a Compose file",
		Long: exportLong, Args: dockercli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			e, err := readExport(cmd.Context(), docker.Client(), args)
			if err != nil {
				return err
			}
			e.configDir = configDir
			text, notes, err := e.file(cmd.Context(), read)
			if err != nil {
				return err
			}
			if _, err := docker.Out().Write(text); err != nil {
				return err
			}
			for _, n := range notes {
				fmt.Fprintln(docker.Err(), n)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&configDir, "save-configs", "",
		"Write the stack's configs to files in this directory, so that Docker can create them")
	return cmd
}

// anyStack stands for the stack of services that are in none.
const anyStack = "STACK"

// export has what the swarm knows about the services of a Compose file.
type export struct {
	stack     string
	services  []swarm.Service
	have      *revision.State // of the whole stack
	configs   []swarm.ConfigSpec
	cluster   swarm.ClusterInfo
	configDir string
}

// readExport reads a stack if names is just the name of one, and otherwise the services with these names.
func readExport(ctx context.Context, api client.APIClient, names []string) (e *export, err error) {
	e = &export{}
	if e.stack, e.services, err = selectServices(ctx, api, names); err != nil {
		return nil, err
	}
	if e.stack == "" {
		e.stack, e.have = anyStack, &revision.State{Services: e.services}
		return e, e.have.ReadNetworks(ctx, api, "")
	}
	if e.have, err = revision.Read(ctx, api, e.stack); err != nil {
		return nil, err
	}
	if len(e.have.Contents) > 0 { // Docker's daemon has neither these nor the route
		h, err := readHistory(ctx, api, e.stack, noRevisions)
		if err != nil {
			return nil, err
		}
		e.have.LiveID = h.LiveConfig
	}

	configs, err := api.ConfigList(ctx, client.ConfigListOptions{Filters: revision.OfStack(e.stack)})
	if err != nil {
		return nil, err
	}
	for _, c := range configs.Items {
		e.configs = append(e.configs, c.Spec)
	}
	got, err := api.SwarmInspect(ctx, client.SwarmInspectOptions{})
	e.cluster = got.Swarm.ClusterInfo
	return e, err
}

// selectServices returns the services that names stand for, and their stack or "".
func selectServices(ctx context.Context, api client.APIClient, names []string) (stack string, all []swarm.Service, err error) {
	if len(names) == 1 {
		if err := checkName(names[0]); err != nil {
			return "", nil, err
		}
		list, err := api.ServiceList(ctx, client.ServiceListOptions{Filters: revision.OfStack(names[0])})
		if err != nil || len(list.Items) > 0 {
			return names[0], list.Items, err
		}
	}
	for _, name := range names {
		got, err := api.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
		if errdefs.IsNotFound(err) && len(names) == 1 {
			return "", nil, errs.NotFoundf("no such stack or service: %s", name)
		} else if err != nil {
			return "", nil, err
		}
		of := got.Service.Spec.Labels[compose.LabelStack]
		if len(all) > 0 && of != stack {
			return "", nil, errs.Invalidf("the services %s and %s are not in the same stack: export them separately",
				names[0], name)
		}
		if stack = of; !slices.ContainsFunc(all, func(s swarm.Service) bool { return s.ID == got.Service.ID }) {
			all = append(all, got.Service)
		}
	}
	return stack, all, nil
}

// file returns the Compose file, and the notes that it also has as a comment. It saves the configs.
func (e *export) file(ctx context.Context, read Reader) (text []byte, notes []string, err error) {
	services, notes := e.members()
	if len(services) == 0 {
		return nil, nil, errs.Invalidf("there is nothing to export: %s", strings.Join(notes, " "))
	}
	in := writer.Stack{
		Name: e.stack, Networks: e.have.Networks, NetworkNames: e.have.NetworkNames, Configs: e.configs,
		Automatic: e.automatic, ConfigDir: filepath.ToSlash(e.configDir),
	}
	for _, s := range services {
		in.Services = append(in.Services, s.Spec)
	}
	file, err := writer.Write(in)
	if err != nil {
		return nil, nil, err
	}
	if err := saveConfigs(e.configDir, file.Configs); err != nil {
		return nil, nil, err
	}
	notes = slices.Concat(notes, authorNotes(services), e.deployNotes(ctx, read, file, services), e.sourceNotes(services), file.Notes)
	for i, n := range notes {
		notes[i] = strings.Map(printable, n)
		text = fmt.Appendf(text, "# %s\n", notes[i])
	}
	return append(text, file.Text...), notes, nil
}

// printable replaces the characters that would end a comment or control a terminal.
func printable(r rune) rune {
	if unicode.IsPrint(r) {
		return r
	}
	return '?'
}

// automatic reports whether a subnet is one of the swarm's default address pool.
func (e *export) automatic(subnet netip.Prefix) bool {
	pools := e.cluster.DefaultAddrPool
	if len(pools) == 0 {
		pools = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	}
	return subnet.Bits() == int(cmp.Or(e.cluster.SubnetSize, 24)) && slices.ContainsFunc(pools, subnet.Overlaps)
}

func saveConfigs(dir string, configs map[string][]byte) error {
	if len(configs) == 0 {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir) // the names come from the daemon
	if err != nil {
		return err
	}
	defer root.Close()
	for name, data := range configs {
		if err := root.WriteFile(name, data, 0o600); err != nil {
			return err
		}
	}
	return nil
}
