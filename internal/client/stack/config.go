package stack

import (
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
)

func configCommand(docker command.Cli, read Reader) *cobra.Command {
	src := sourceFlags{reader: read}
	cmd := &cobra.Command{
		Use: "config [OPTIONS]", Short: "Outputs the final config file, after doing merges and interpolations",
		Args: dockercli.NoArgs, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			project, err := src.load(cmd.Context(), docker, "")
			if err != nil {
				return err
			}
			printNotes(docker, project)
			text, err := project.YAML()
			if err != nil {
				return err
			}
			_, err = docker.Out().Write(text)
			return err
		},
	}
	src.add(cmd.Flags())
	cmd.Flags().BoolVar(&src.Literal, "skip-interpolation", false, "Skip interpolation and output only merged config")
	return cmd
}
