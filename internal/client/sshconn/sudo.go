package sshconn

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/moby/term"
)

const passwordTries = 3

// Sudo returns the login with scripts that run as root. If sudo needs a password, it asks on the terminal. The password
// reaches sudo on standard input.
func (l Login) Sudo(ctx context.Context) (Login, error) {
	if _, err := l.Run(ctx, loginTime, nil, "command -v sudo || { echo the host has no sudo: log in as root >&2; exit 1; }"); err != nil {
		return l, err
	}
	l.sudo = []string{"sudo", "-n"}
	_, err := l.Run(ctx, loginTime, nil, "true")
	if err != nil && strings.Contains(err.Error(), "tty") { // the word is in most translations
		return l, fmt.Errorf("%w. Log in as root, or add `Defaults:USER !requiretty` to sudoers", err)
	}
	if _, isTerminal := term.GetFdInfo(os.Stdin); err != nil && !isTerminal {
		return l, fmt.Errorf("%w. Without a terminal, log in as root or allow sudo without a password", err)
	}
	for try := 0; err != nil && try < passwordTries; try++ {
		l.sudo = []string{"sudo", "-k", "-S", "-p", ""} // -k makes it read the password each time, so no script does
		if try > 0 {
			fmt.Fprintln(os.Stderr, strings.SplitN(err.Error(), "\n", 2)[0])
		}
		if l.password, err = readPassword(ctx, fmt.Sprintf("Password for sudo at %s: ", l.url)); err != nil {
			break
		}
		_, err = l.Run(ctx, loginTime, nil, "true")
	}
	return l, err
}

// readPassword returns a line from the terminal, without showing it.
func readPassword(ctx context.Context, prompt string) (string, error) {
	fd, _ := term.GetFdInfo(os.Stdin)
	state, err := term.SaveState(fd)
	if err == nil {
		err = term.DisableEcho(fd, state)
	}
	if err != nil {
		return "", err
	}
	defer term.RestoreTerminal(fd, state)
	fmt.Fprint(os.Stderr, prompt)
	defer fmt.Fprintln(os.Stderr)
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(io.LimitReader(os.Stdin, 1<<10)).ReadString('\n')
		answer <- strings.TrimRight(line, "\r\n") + "\n"
	}()
	select {
	case line := <-answer:
		return line, nil
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}
