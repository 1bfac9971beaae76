package cli

import (
	"bufio"
	"io"
	"path/filepath"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/term"
	"github.com/spf13/cobra"
)

// NameOf returns the name to use in hints for the name by which the program was called.
func NameOf(called string) string {
	if filepath.Base(called) == NameDocker {
		return NameDocker
	}
	return NameSkep
}

// omittedCommands are the commands of docker/cli that skep leaves out. They need programs (buildx) or services
// (content trust) that skep does not have.
var omittedCommands = map[string]bool{"checkpoint": true, "manifest": true, "bake": true, "buildx": true}

// tidy removes the omitted commands, and replaces docker's name in texts.
func (inv Invocation) tidy(root *cobra.Command) {
	for _, c := range root.Commands() {
		if omittedCommands[c.Name()] {
			root.RemoveCommand(c)
		}
	}
	if inv.Name == NameDocker {
		return
	}
	markRefused(root)
	if f := root.Flags().Lookup("context"); f != nil {
		f.Usage = strings.Replace(f.Usage, `"docker context use"`, `"`+inv.Name+` context use"`, 1)
	}
	var visit func(*cobra.Command)
	visit = func(c *cobra.Command) {
		c.Short = shorts.Replace(c.Short)
		if a, ok := c.Annotations["aliases"]; ok {
			names := strings.Split(a, ", ")
			for i, n := range names {
				names[i] = inv.renamed(n)
			}
			c.Annotations["aliases"] = strings.Join(names, ", ")
		}
		for _, sub := range c.Commands() {
			visit(sub)
		}
	}
	visit(root)
}

// shorts replaces the descriptions of commands that contain Docker's name.
var shorts = strings.NewReplacer("the Docker version information", "version information",
	"Manage Docker", "Manage the host", "Docker objects", "objects")

func (inv Invocation) renamed(s string) string {
	if rest, ok := strings.CutPrefix(s, "docker "); ok {
		return inv.Name + " " + rest
	}
	return s
}

// hints are the beginnings of texts of docker/cli and the daemon that tell the user which command to run.
// Only there docker's name is replaced.
var hints = []string{
	"\n    docker swarm join --token ",
	"run 'docker swarm join-token manager'",
	"run the `docker swarm unlock`",
	"Use `docker service ps ",
	`Use "docker swarm init" or "docker swarm join"`,
	`Use "docker swarm unlock" to unlock it`,
	`Use "docker swarm leave" to leave`,
	`Use the "docker info" command`,
	"Run 'docker ",
	"'docker logout' followed by 'docker login'",
	`did you mean "docker image `,
}

// hint replaces docker's name in a text that tells the user which command to run.
func (inv Invocation) hint(text string) string {
	if inv.Name == NameDocker {
		return text
	}
	for _, h := range hints {
		text = strings.ReplaceAll(text, h, strings.ReplaceAll(h, "docker ", inv.Name+" "))
	}
	if rest, ok := strings.CutPrefix(text, "docker: "); ok {
		text = inv.Name + ": " + rest
	}
	return text
}

// printsHints are the commands that print hints to standard output. None of them prints the output of containers.
var printsHints = map[string]bool{
	"swarm init": true, "swarm join-token": true, "swarm unlock-key": true, "swarm update": true,
	"service create": true, "service update": true, "service scale": true, "service rollback": true,
}

// printsList are the names of commands that print a list and exit.
var printsList = map[string]bool{"ls": true, "ps": true, "images": true, "services": true}

// wrapOutput filters the output of the command that will run, if it prints hints, or prints text of other
// hosts to a terminal. It buffers lists, which docker/cli writes word by word. The caller must call end when
// the command has returned.
func (inv Invocation) wrapOutput(root *cobra.Command, args []string, docker *command.DockerCli) (end func(), err error) {
	end = func() {}
	cmd, _, err := root.Find(args)
	if err != nil {
		return end, nil // the command reports the error
	}
	_, isTerminal := term.GetFdInfo(inv.Stdout)
	path := strings.TrimPrefix(cmd.CommandPath(), root.Name()+" ")
	switch {
	case printsHints[path] && inv.Name != NameDocker:
		err = command.WithOutputStream(&hintWriter{inv: inv, w: inv.Stdout})(docker)
		docker.Out().SetIsTerminal(isTerminal)
	case printsRemoteText[cmd.Name()] && isTerminal && !printsControlChars[path]:
		err = command.WithOutputStream(plainWriter{inv.Stdout})(docker)
		docker.Out().SetIsTerminal(true)
	case printsList[cmd.Name()] && !isTerminal:
		all := bufio.NewWriterSize(inv.Stdout, 64<<10)
		end = func() { _ = all.Flush() } // docker/cli ignores write errors too
		err = command.WithOutputStream(all)(docker)
	}
	return end, err
}

// hintWriter replaces docker's name in each write separately: docker/cli prints a hint with a single write.
type hintWriter struct {
	inv Invocation
	w   io.Writer
}

func (h *hintWriter) Write(p []byte) (int, error) {
	if _, err := io.WriteString(h.w, h.inv.hint(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}
