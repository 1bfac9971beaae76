package main

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
)

// command is a command that docker does not have.
type command struct {
	Use   string // including its parent commands
	Help  string
	Flags []*pflag.Flag
}

// addedFlag is a flag that skep adds to commands of docker.
type addedFlag struct {
	Flag     *pflag.Flag
	Commands []string
}

// additions are the commands and flags that one command tree has and another does not.
type additions struct {
	commands []command
	flags    []*addedFlag
}

// compare adds what skep has and docker does not.
func (a *additions) compare(skep, docker *cobra.Command) {
	for _, c := range skep.Commands() {
		if !c.IsAvailableCommand() || c.Name() == "help" || c.Name() == "completion" {
			continue
		}
		counterpart := child(docker, c.Name())
		if counterpart == nil {
			if flags := flagsOf(c, &cobra.Command{}); c.Runnable() && (!c.HasSubCommands() || len(flags) > 0) {
				a.commands = append(a.commands, command{use(c), c.Short, flags})
			}
			counterpart = &cobra.Command{}
		} else {
			for _, f := range flagsOf(c, counterpart) {
				a.addFlag(f, c.CommandPath())
			}
		}
		a.compare(c, counterpart)
	}
}

// addFlag adds a flag, or adds the command to a flag of that name that has the same group or description.
func (a *additions) addFlag(f *pflag.Flag, path string) {
	group := path[:strings.LastIndexByte(path, ' ')]
	for _, have := range a.flags {
		if have.Flag.Name == f.Name && (strings.HasPrefix(have.Commands[0], group+" ") || usage(have.Flag) == usage(f)) {
			have.Commands = append(have.Commands, path)
			return
		}
	}
	a.flags = append(a.flags, &addedFlag{f, []string{path}})
}

// use returns a command's usage line.
func use(c *cobra.Command) string {
	_, args, _ := strings.Cut(c.Use, " ")
	return strings.TrimSpace(c.CommandPath() + " " + args)
}

// child returns the group's command of that name, or nil.
func child(group *cobra.Command, name string) *cobra.Command {
	for _, c := range group.Commands() {
		if c.Name() == name {
			return c
		}
	}
	return nil
}

// flagsOf returns the flags of c that the other command does not have.
func flagsOf(c, other *cobra.Command) (flags []*pflag.Flag) {
	if c.Name() == "daemon" {
		return nil // they have a page of their own
	}
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && f.Name != "help" && other.Flags().Lookup(f.Name) == nil {
			flags = append(flags, f)
		}
	})
	return flags
}

// placeholder returns the name of a flag's value in the help, or "" if it takes none.
func placeholder(f *pflag.Flag) string {
	name, _ := pflag.UnquoteUsage(f)
	if name == "strings" || name == "stringArray" {
		return "list"
	}
	return name
}

// usage returns the first line of a flag's description, followed by its default unless that is a zero value.
func usage(f *pflag.Flag) string {
	first, _, _ := strings.Cut(f.Usage, "\n")
	first = strings.TrimSuffix(first, ":")
	switch f.DefValue {
	case "", "0", "0s", "false", "[]":
		return first
	}
	return first + " (default `" + strings.Trim(f.DefValue, "[]") + "`)"
}

// refusal is a reason for which commands and flags of docker are refused.
type refusal struct {
	Reason string
	Names  []string
}

// refusals groups the refused commands and flags by reason.
func refusals() (all []*refusal) {
	byReason := map[string]*refusal{}
	for _, r := range dockerlib.Refused() {
		if byReason[r.Why] == nil {
			byReason[r.Why] = &refusal{Reason: r.Why}
			all = append(all, byReason[r.Why])
		}
		byReason[r.Why].Names = append(byReason[r.Why].Names, "docker "+r.Name)
	}
	return all
}
