package sshconn

import (
	"context"
	"net"
	"net/url"
	"os/exec"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
)

var sshName = regexp.MustCompile(`^[a-zA-Z0-9_:][a-zA-Z0-9_.:@-]*$`)

// Parse parses [ssh://][USER@]HOST[:PORT][/SOCKET]. The text may come from a server, so user and host must be plain names.
func Parse(address string) (*url.URL, error) {
	text := address
	if !strings.Contains(text, "://") {
		text = "ssh://" + text
	}
	u, err := url.Parse(strings.TrimRight(text, "/"))
	if err == nil {
		if _, hasPassword := u.User.Password(); hasPassword {
			return nil, errs.Invalidf("%s: ssh takes no password in a URL; use a key", u.Redacted())
		}
	}
	if err != nil || u.Scheme != "ssh" || u.RawQuery+u.Fragment != "" || !sshName.MatchString(u.Hostname()) ||
		u.User != nil && !sshName.MatchString(u.User.Username()) {
		return nil, errs.Invalidf("%q is not a host: write ssh://USER@HOST or ssh://USER@HOST:PORT", address)
	}
	return u, nil
}

// destination returns the arguments of ssh that name a host.
func destination(u *url.URL) (args []string) {
	if u.User != nil {
		args = append(args, "-l", u.User.Username())
	}
	if port := u.Port(); port != "" {
		args = append(args, "-p", port)
	}
	return append(args, "--", u.Hostname())
}

// readConfig returns the user's settings for a host, by their names in lower case.
func readConfig(ctx context.Context, u *url.URL) map[string]string {
	out, _ := exec.CommandContext(ctx, "ssh", append([]string{"-G"}, destination(u)...)...).Output() // the login reports errors
	config := map[string]string{}
	for line := range strings.Lines(string(out)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		config[name] = value
	}
	return config
}

// Resolve returns an address without the aliases and defaults of the user's configuration, for use on other computers.
func Resolve(ctx context.Context, u *url.URL) *url.URL {
	config := readConfig(ctx, u)
	host := strings.TrimSuffix(net.JoinHostPort(config["hostname"], config["port"]), ":22")
	if resolved, err := Parse(config["user"] + "@" + host); err == nil {
		return resolved
	}
	return u
}

// PreferAlias returns u with alias as its host if the user's configuration leads from alias to the same server. The
// keys and jump hosts of that alias then apply.
func PreferAlias(ctx context.Context, u *url.URL, alias string) *url.URL {
	aliased := *u
	if aliased.Host = alias; sshName.MatchString(alias) && Resolve(ctx, &aliased).Host == u.Host {
		return &aliased
	}
	return u
}
