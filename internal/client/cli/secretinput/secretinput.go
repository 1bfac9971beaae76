// Package secretinput reads passwords, passphrases and keys from a terminal, standard input or a file.
package secretinput

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"

	"github.com/docker/cli/cli/command"
	"github.com/moby/term"
)

// Read reads a secret without the line break at its end.
func Read(r io.Reader, what string) (string, error) {
	b, err := io.ReadAll(io.LimitReader(r, MaxSize))
	secret := strings.TrimRight(string(b), "\r\n")
	if err == nil && secret == "" {
		err = fmt.Errorf("the %s is empty", what)
	}
	return secret, err
}

// ReadCredential reads a file as restic reads one with a password: without a byte order mark and the space around.
func ReadCredential(file string) (string, error) {
	f, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, maxCredential+1))
	text := strings.TrimSpace(strings.TrimPrefix(string(raw), "\ufeff"))
	switch {
	case err != nil:
		return "", err
	case text == "" || len(raw) > maxCredential:
		return "", fmt.Errorf("%s is empty, or longer than %d bytes", file, maxCredential)
	case strings.ToValidUTF8(text, "") != text || strings.ContainsRune(text, 0):
		return "", fmt.Errorf("%s is not text in UTF-8", file)
	}
	return text, nil
}

const maxCredential = 32 << 10

// MaxSize is the maximum size of a file with a passphrase or keys.
const MaxSize = 64 << 10

// Passphrase reads a passphrase from a file, or asks the user for it. If confirm is set, it asks twice.
func Passphrase(docker command.Cli, file string, confirm bool) (string, error) {
	if file != "" {
		f, err := os.Open(file)
		if err != nil {
			return "", err
		}
		defer f.Close()
		return Read(f, "passphrase")
	}
	if !docker.In().IsTerminal() {
		return "", errors.New("there is no terminal to ask for the passphrase: use --passphrase-file, or keys")
	}
	if confirm {
		return AskNew(docker, "Passphrase")
	}
	return askHidden(docker, "Passphrase: ")
}

// WarnIfAmbiguous prints a warning if a new passphrase has characters that look like others or are invisible. It is not
// normalized, since restic and age compare bytes.
func WarnIfAmbiguous(w io.Writer, passphrase string) {
	kind := ""
	for _, r := range passphrase {
		switch {
		case r >= 0x300 && r <= 0x36f: // the block Combining Diacritical Marks
			kind = "an accent that is stored apart from its letter"
		case !unicode.IsPrint(r):
			kind = "a no-break space or another invisible character"
		}
	}
	if kind != "" {
		fmt.Fprintf(w, "Warning: the passphrase has %s, so typing the same words may not open the backups. "+
			"Keep an exact copy of it, or choose another one.\n", kind)
	}
}

// AskNew asks for a new secret twice.
func AskNew(docker command.Cli, what string) (string, error) {
	word, err := askHidden(docker, what+": ")
	if err != nil {
		return "", err
	}
	again, err := askHidden(docker, "Once more: ")
	if err == nil && again != word {
		err = errors.New("the two entries do not match")
	}
	return word, err
}

// askHidden reads a line without echo.
func askHidden(docker command.Cli, prompt string) (string, error) {
	fmt.Fprint(docker.Err(), prompt)
	defer fmt.Fprintln(docker.Err())
	fd := docker.In().FD()
	state, err := term.SaveState(fd)
	if err != nil {
		return "", err
	}
	if err := term.DisableEcho(fd, state); err != nil {
		return "", err
	}
	defer term.RestoreTerminal(fd, state)
	var line []byte
	for b := make([]byte, 1); len(line) < MaxSize; { // one byte at a time: the next line answers the next question
		n, err := docker.In().Read(b)
		if n == 1 && b[0] == '\n' {
			break
		}
		if err != nil {
			return "", err
		}
		line = append(line, b[:n]...)
	}
	if line = bytes.TrimRight(line, "\r"); len(line) == 0 {
		return "", errors.New("nothing was typed")
	}
	return string(line), nil
}
