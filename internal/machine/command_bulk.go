package machine

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/errs"
)

// each calls do for the named machines or, with all, for all of them. It prints the name of each
// that succeeds, and continues after errors.
func each(cmd *cobra.Command, args []string, all bool, do func(*Fleet, *Machine) error) error {
	f, err := fleet()
	if err != nil {
		return err
	}
	if len(args) == 0 && !all {
		return errs.Invalidf("which machine? Name at least one, or use --all; see: skep machine ls")
	}
	ms, err := f.byNames(args, all)
	if err != nil {
		return err
	}
	var errs []error
	for _, m := range ms {
		if err := do(f, m); err != nil {
			errs = append(errs, err)
			continue
		}
		fmt.Fprintln(cmd.OutOrStdout(), m.Name)
	}
	return errors.Join(errs...)
}

func eachCommand(verb, short string, do func(*Fleet, context.Context, *Machine) error) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use: verb + " [OPTIONS] [NAME...]", Short: short,
		RunE: func(cmd *cobra.Command, args []string) error {
			return each(cmd, args, all, func(f *Fleet, m *Machine) error { return do(f, cmd.Context(), m) })
		},
	}
	c.Flags().BoolVar(&all, "all", false, "All machines")
	return c
}

// sidesCommand returns the commands partition and heal, which handle their machines as one group.
func sidesCommand(verb, short string, do func(*Fleet, []*Machine) error) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use: verb + " NAME [NAME...]", Short: short,
		RunE: func(cmd *cobra.Command, args []string) error {
			var group []*Machine
			err := each(cmd, args, all || verb == "heal" && len(args) == 0, func(_ *Fleet, m *Machine) error {
				group = append(group, m)
				return nil
			})
			if err != nil || len(group) == 0 {
				return err
			}
			f, err := fleet()
			if err != nil {
				return err
			}
			return do(f, group)
		},
	}
	if verb == "heal" {
		c.Use = verb + " [NAME...]"
	}
	return c
}
