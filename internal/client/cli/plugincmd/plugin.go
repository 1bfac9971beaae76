// Package plugincmd has what skep adds to docker's `plugin`: managed plugins on all nodes of a swarm.
package plugincmd

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	swarmPluginsPath = "/skep/plugins"
	maxAnswer        = 4 << 20
)

// Extend adds the flag --nodes to docker's commands about managed plugins.
func Extend(docker *command.DockerCli, group *cobra.Command) {
	for name, action := range map[string]skepapi.PluginAction{
		"install": skepapi.PluginInstall, "upgrade": skepapi.PluginUpgrade, "set": skepapi.PluginSet,
		"enable": skepapi.PluginEnable, "disable": skepapi.PluginDisable, "rm": skepapi.PluginRemove,
	} {
		cmd := dockerlib.Child(group, name)
		var own []string // the flags that only work with --nodes
		f := cmd.Flags()
		nodes := f.Bool("nodes", false, "Apply this to all nodes of the swarm, also to those that join later")
		if action == skepapi.PluginInstall || action == skepapi.PluginUpgrade {
			f.Bool("with-registry-auth", false, "With --nodes: send your credentials for the registry to the nodes")
			own = append(own, "with-registry-auth")
		}
		if f.Lookup("force") == nil && action != skepapi.PluginEnable {
			f.BoolP("force", "f", false, "With --nodes: restart the plugin even where containers use it")
			own = append(own, "force")
		}
		dockerlib.Wrap(cmd, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
			switch i := slices.IndexFunc(own, f.Changed); {
			case *nodes && f.Changed("timeout"):
				return errors.New("--timeout cannot be used with --nodes")
			case *nodes:
				return changeOnNodes(cmd, docker, action, args)
			case i >= 0:
				return fmt.Errorf("--%s needs --nodes", own[i])
			}
			return run(cmd, args)
		})
	}
	listsPluginsOfNodes(docker, dockerlib.Child(group, "ls"))
}

// changeOnNodes changes plugins in the swarm, and waits for the nodes.
func changeOnNodes(cmd *cobra.Command, docker command.Cli, action skepapi.PluginAction, args []string) (failed error) {
	flag := func(name string) bool { set, _ := cmd.Flags().GetBool(name); return set } // false if the command lacks it
	c := skepapi.PluginChange{Action: action, Name: args[0], Force: flag("force"), WithRegistryAuth: flag("with-registry-auth")}
	switch action {
	case skepapi.PluginInstall:
		c.Name, _ = cmd.Flags().GetString("alias")
		c.Remote, c.Settings, c.Disabled = args[0], args[1:], flag("disable")
	case skepapi.PluginUpgrade:
		if len(args) < 2 {
			return errors.New("--nodes needs the name in the registry too: plugin upgrade --nodes PLUGIN REMOTE")
		}
		c.Remote = args[1]
	case skepapi.PluginSet:
		c.Settings = args[1:]
	case skepapi.PluginRemove:
		for _, c.Name = range args {
			failed = errors.Join(failed, sendPluginChange(cmd.Context(), docker, c, false))
		}
		return failed
	}
	return sendPluginChange(cmd.Context(), docker, c, flag("grant-all-permissions"))
}

// sendPluginChange sends a change to the managers and waits for the nodes. Unless granted is set, it first asks the user
// to grant the privileges of a plugin that is installed or upgraded.
func sendPluginChange(ctx context.Context, docker command.Cli, c skepapi.PluginChange, granted bool) error {
	header := http.Header{}
	if c.Remote != "" {
		auth, err := command.RetrieveAuthTokenFromImage(docker.ConfigFile(), c.Remote)
		if err != nil {
			return err
		}
		header.Set(registry.AuthHeader, auth)
		query := url.Values{"remote": {c.Remote}}
		if err := callRegistryRoute(ctx, docker, "GET", "/plugins/privileges", query, header, nil, &c.Privileges); err != nil {
			return err
		}
		if !granted {
			if err := askPrivileges(docker, c.Remote, c.Privileges); err != nil {
				return err
			}
		}
	}
	body, err := json.Marshal(c)
	if err != nil {
		return err
	}
	var written skepapi.PluginRevision
	if err := callRegistryRoute(ctx, docker, "POST", swarmPluginsPath, nil, header, bytes.NewReader(body), &written); err != nil {
		return err
	}
	for _, w := range written.Warnings {
		fmt.Fprintln(docker.Err(), sanitize.Text("WARNING: "+w))
	}
	return waitForPlugin(ctx, docker, written)
}

// callRegistryRoute sends a request whose header has the credentials for a registry, and decodes the answer.
func callRegistryRoute(ctx context.Context, docker command.Cli, method, path string, query url.Values, header http.Header,
	body io.Reader, out any,
) error {
	answer, err := rawapi.DoWithHeader(ctx, docker.Client(), method, path, query, header, body)
	if err != nil {
		return err
	}
	defer answer.Close()
	return json.NewDecoder(io.LimitReader(answer, maxAnswer)).Decode(out)
}

// askPrivileges shows what a plugin may do, and returns an error unless the user agrees.
func askPrivileges(docker command.Cli, remote string, all plugin.Privileges) error {
	if len(all) == 0 {
		return nil
	}
	fmt.Fprintf(docker.Out(), "Plugin %q needs these privileges on every node:\n", remote)
	for _, p := range all {
		fmt.Fprintln(docker.Out(), sanitize.Text(fmt.Sprintf(" - %s: %v", p.Name, p.Value)))
	}
	fmt.Fprint(docker.Out(), "Do you grant them? [y/N] ")
	answer, _ := bufio.NewReader(docker.In()).ReadString('\n')
	if !slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(answer))) {
		return errors.New("the privileges were not granted; --grant-all-permissions does so without asking")
	}
	return nil
}
