package stack

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/sys/atomicwriter"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/databases"
	"github.com/skep-dev/skep/internal/errs"
)

const addLong = `Add a database to the project of this folder

The database gets a volume, a health check, nightly backups and a password that the
first deploy generates. Each service that is built gets its URL as a variable. It is
written into the Compose file, whose other lines stay as they are. A project without
one gets compose.skep.yaml, which has only the database.

Nothing changes in the swarm until the next deploy.`

// overrideFiles add to an implied project. The first is the one that `stack add` creates.
var overrideFiles = []string{"compose.skep.yaml", "compose.skep.yml"}

func addCommand(docker command.Cli, read Reader) *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use: "add [OPTIONS] " + strings.Join(databases.Names(), "|"), Short: "Add a database to the project of this folder", Long: addLong,
		Args: dockercli.ExactArgs(1), ValidArgs: databases.Names(),
		RunE: func(cmd *cobra.Command, args []string) error {
			path, isImplied, err := fileToExtend(cmd.Context(), read, file)
			if err != nil {
				return err
			}

			notes, err := addDatabase(path, args[0], isImplied)
			if err != nil {
				return fmt.Errorf("%s is not changed: %w", filepath.Base(path), err)
			}

			fmt.Fprintf(docker.Out(), "Added %s to %s.\n%s\nNext: skep stack deploy\n", args[0], path, strings.Join(notes, "\n"))
			return nil
		},
	}
	cmd.Flags().StringVarP(&file, "compose-file", "c", "", "Path to the Compose file or Dockerfile (default: the one that a deploy finds)")

	return cmd
}

// fileToExtend returns the path of the first Compose file that a deploy reads. For an implied project it returns that of its
// override, which may not exist. named is the value of -c.
func fileToExtend(ctx context.Context, read Reader, named string) (path string, isImplied bool, _ error) {
	src := compose.Source{NameOnly: true, Environ: os.Environ(), Stdin: strings.NewReader("")}
	src.OnFirstFile = func(first string, _ []byte, implied bool) { path, isImplied = first, implied }
	if named != "" {
		src.Files = []string{named}
	}
	if _, err := read(ctx, "", src); err != nil {
		return "", false, err
	}

	if isImplied {
		src.NameOnly, src.Literal = false, true
		if _, err := read(ctx, "", src); err != nil { // as in a folder without a project
			return "", false, err
		}

		dir := filepath.Dir(path)
		path = filepath.Join(dir, overrideFiles[0])
		for _, name := range slices.Backward(overrideFiles) {
			if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
				path = filepath.Join(dir, name)
			}
		}
	}

	cwd, _ := os.Getwd() // the reader has used it
	if relative, err := filepath.Rel(cwd, path); err == nil && !filepath.IsAbs(named) {
		path = relative
	}

	return path, isImplied, nil
}

// addDatabase writes a database into a file, and returns sentences that say which services get its URL.
func addDatabase(path, name string, isImplied bool) (notes []string, err error) {
	var text []byte
	mode := os.FileMode(0o644)
	if info, err := os.Stat(path); err == nil {
		if !info.Mode().IsRegular() {
			return nil, errs.Invalidf("it is no plain file")
		}
		if path, err = filepath.EvalSymlinks(path); err != nil { // writing the file must not replace a symbolic link
			return nil, err
		}
		if text, err = os.ReadFile(path); err != nil { // the reader has checked its size
			return nil, err
		}
		mode = info.Mode().Perm()
	}

	if isImplied {
		variable, _, _ := databases.Connection(name, name)
		notes = []string{"The variable " + variable + " has its address in each service of the project."}
		text, err = databases.AddAlone(text, name)
	} else {
		text, notes, err = databases.Add(text, name)
	}
	if err != nil {
		return nil, err
	}

	return notes, atomicwriter.WriteFile(path, text, mode)
}
