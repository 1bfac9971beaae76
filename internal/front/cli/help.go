package cli

import (
	"errors"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
)

// The functions below add to docker's errors if the program is called as skep: the nearest command to an
// unknown one, and how to start a daemon.

var unknownCommand = regexp.MustCompile(`unknown command: (.+) (\S+)\n\n`)

// suggest adds the most similar command to an error about an unknown one.
func (inv Invocation) suggest(root *cobra.Command, err error) error {
	if err == nil || inv.Name == NameDocker {
		return err
	}
	m := unknownCommand.FindStringSubmatch(err.Error())
	if m == nil {
		return err
	}
	group, _, findErr := root.Find(strings.Fields(m[1])[1:])
	if findErr != nil || group == root && omittedCommands[m[2]] {
		return err
	}
	for group.SuggestionsMinimumDistance = 1; group.SuggestionsMinimumDistance <= 2; group.SuggestionsMinimumDistance++ {
		if near := group.SuggestionsFor(m[2]); len(near) > 0 {
			return errors.New(strings.Replace(err.Error(), "\n\n", "\n\nDid you mean '"+m[1]+" "+near[0]+"'?\n\n", 1))
		}
	}
	return err
}

// whereDaemon returns a hint on how to start a daemon if the error msg says that none runs on this host, or "".
func (inv Invocation) whereDaemon(msg string) string {
	if inv.Name == NameDocker || !strings.Contains(msg, "failed to connect to the docker API at "+DefaultHost+";") {
		return ""
	}
	return `

No skep daemon answers on this host. Start one with 'skep daemon', or talk to a
machine made with 'skep machine create NAME': eval $(skep machine env NAME)`
}
