package sshconn

import (
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/testenv"
)

// withShell returns a login whose ssh runs a profile, and then the command, in a shell of this computer.
func withShell(t *testing.T, shell, profile string) Login {
	t.Helper()
	dir := t.TempDir()
	script := "#!/bin/sh\nfor last; do :; done\n" + profile + "\nexec " + shell + ` -c "$last"`
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("HOME", dir)
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return Login{url: &url.URL{Host: "a"}}
}

func readAll(l Login, input, script string, args ...string) (string, error) {
	conn, err := l.Dial(script, args...)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	_, _ = io.WriteString(conn, input) // the script need not read it
	_ = conn.(*stream).CloseWrite()
	out, err := io.ReadAll(conn)
	return string(out), err
}

func TestArgumentsStayTextInEveryLoginShell(t *testing.T) {
	args := []string{"it's", `"$(false)"`, "a b\n`c`; *", "", `\`, `!x \n \c \' %s`}
	for _, shell := range []string{"sh", "bash", "tcsh", "fish", "zsh"} {
		t.Run(shell, func(t *testing.T) {
			if _, err := exec.LookPath(shell); err != nil {
				testenv.Missing(t, "%s is not installed", shell)
			}
			got, err := readAll(withShell(t, shell, ""), "", "! false\n"+`printf '%s\0' "$@"`, args...)
			if err != nil || got != strings.Join(args, "\x00")+"\x00" {
				t.Errorf("got %q, %v", got, err)
			}
		})
	}
}

func TestOutputOfTheLoginShellIsSkipped(t *testing.T) {
	for _, profile := range []string{"echo Welcome", "printf hi", "echo uid=0", "printf %4090s x", `printf '%s\n' "$last"`} {
		l := withShell(t, "sh", profile)
		if got, err := readAll(l, "data", "cat"); got != "data" || err != nil {
			t.Errorf("%s: Dial got %q, %v", profile, got, err)
		}
		if got, err := l.Run(t.Context(), time.Minute, strings.NewReader("data"), "cat"); got.Script != "data" || got.Shell == "" {
			t.Errorf("%s: Run got %q, %v", profile, got, err)
		}
	}
	if _, err := readAll(withShell(t, "sh", "yes"), "", "true"); !strings.Contains(fmt.Sprint(err), "more than 1 MB") {
		t.Errorf("endless output: %v", err)
	}
}

func TestARefusedLoginShowsWhatItPrinted(t *testing.T) {
	l := withShell(t, "sh", "echo Log in as ubuntu; exit 142")
	_, errRun := l.Run(t.Context(), time.Minute, nil, "true")
	_, errDial := readAll(l, "", "true")
	for _, err := range []error{errRun, errDial} {
		if !strings.Contains(fmt.Sprint(err), "Log in as ubuntu") {
			t.Errorf("got %v", err)
		}
	}
}

func TestLoginsThatAreRestrictedToDockerReachTheDaemon(t *testing.T) {
	const answer = `printf 'HTTP/1.1 200 OK\r\nSwarm: locked\r\n\r\n'; exit`
	for _, profile := range []string{answer, `case $last in a | "docker system dial-stdio") ;; *) exit 1 ;; esac; ` + answer} {
		ctx, logout := WithLogins(t.Context())
		if d, err := Connect(ctx, withShell(t, "sh", profile).url, "", time.Minute); err != nil || d.Swarm != "locked" {
			t.Errorf("%s: got %v, %v", profile, d, err)
		}
		logout()
	}
}

func TestTheReasonOfAFailedConnectionIsKept(t *testing.T) {
	ctx, logout := WithLogins(t.Context())
	defer logout()
	l := withShell(t, "sh", `[ "$last" != a ] || exit 0; echo dial unix /x: connect: permission denied >&2; exit 1`)
	if _, err := Connect(ctx, l.url, "", time.Minute); !strings.Contains(fmt.Sprint(err), "permission denied") {
		t.Errorf("got %v", err)
	}
}

// FuzzParse checks that no host becomes an option or a shell word of ssh, and that a stored one is read back alike.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"ssh://root@a:22", "a", "me@corp@b", "ssh://[fd00::1]", "-oProxyCommand=x", "ssh://-l@a", "a;b", "ssh://a%20b", "u:p@a", "a/x",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, arg string) {
		u, err := Parse(arg)
		if err != nil {
			return
		}
		for _, word := range []string{u.Hostname(), u.User.Username()} {
			if strings.HasPrefix(word, "-") || strings.ContainsAny(word, " \t\n;$`'\"|&") {
				t.Errorf("%q has the word %q", arg, word)
			}
		}
		if again, err := Parse(u.String()); err != nil || !slices.Equal(destination(again), destination(u)) {
			t.Errorf("%q is stored as %s: %v", arg, u, err)
		}
	})
}
