// Package git asks git servers for their branches and objects, by SSH, HTTP or git's own protocol. It uses go-git's
// formats but not its transports, which read the user's ~/.ssh and have no limits of size or time.
package git

import (
	"cmp"
	"net"
	"net/url"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
)

// URL is the address of a repository.
type URL struct {
	Scheme, User, Host, Port string
	Path                     string // as the server gets it
}

var (
	scpLike = regexp.MustCompile(`^(?:([^@/:\s]+)@)?(\[[0-9a-fA-F:]+\]|[^@/:\s]+):(.+)$`)
	// An SSH server passes the path to a shell.
	plainPath    = regexp.MustCompile(`^[\pL\pN_/~.][\pL\pN_/~.@+=,%() -]*$`)
	defaultPorts = map[string]string{"ssh": "22", "https": "443", "http": "80", "git": "9418"}
)

// ParseURL parses what `git clone` takes for a repository on a server. Its errors do not repeat a password.
func ParseURL(text string) (u URL, err error) {
	if m := scpLike.FindStringSubmatch(text); m != nil && !strings.Contains(text, "://") {
		u = URL{Scheme: "ssh", User: m[1], Host: strings.Trim(m[2], "[]"), Path: m[3]}
	} else if p, err := url.Parse(text); err == nil && p.RawQuery+p.Fragment == "" {
		if _, has := p.User.Password(); has {
			return u, errs.Invalidf("the URL has a password, which every client would see: give it as a token (--token-file)")
		}
		u = URL{Scheme: strings.TrimPrefix(p.Scheme, "git+"), User: p.User.Username(), Host: p.Hostname(), Port: p.Port(), Path: p.Path}
		if u.Scheme == "ssh" && strings.HasPrefix(u.Path, "/~") {
			u.Path = u.Path[1:]
		}
	}
	u.Host, u.Port, u.Path = strings.ToLower(u.Host), cmp.Or(u.Port, defaultPorts[u.Scheme]), strings.TrimSuffix(u.Path, "/")
	if defaultPorts[u.Scheme] == "" || u.Host == "" || !plainPath.MatchString(u.Path) || len(text) > 1000 {
		return u, errs.Invalidf("invalid URL of a repository: write git@HOST:PATH, ssh://USER@HOST:PORT/PATH or https://HOST/PATH")
	}
	return u, nil
}

// Server returns HOST:PORT.
func (u URL) Server() string { return net.JoinHostPort(u.Host, u.Port) }

// IsHTTP reports whether the scheme is http or https.
func (u URL) IsHTTP() bool { return strings.HasPrefix(u.Scheme, "http") }

// Origin returns SCHEME://HOST, with the port unless that is the scheme's own.
func (u URL) Origin() string {
	return u.Scheme + "://" + strings.TrimSuffix(u.Server(), ":"+defaultPorts[u.Scheme])
}
