package route

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// ForwardAuth asks a server whether a request may pass, and otherwise gives the client the server's response.
type ForwardAuth struct {
	Address string // a URL
	// Target is zero if the host of Address is not a service.
	Target Target `json:",omitzero"`
	// CA has the certificates that replace those of the system, as PEM.
	CA         string `json:",omitempty"`
	SkipVerify bool

	// RequestHeaders are those that the server gets. If there are none, it gets all.
	RequestHeaders             []string
	TrustForwarded, KeepMethod bool

	// Tasks get ResponseHeaders, and those that match ResponsePattern, from the server and never from the client.
	ResponseHeaders []string
	ResponsePattern *regexp.Regexp
	UserHeader      string   // the one of ResponseHeaders that names the user in the access log
	Cookies         []string // that the server may set when it admits a request

	KeepLocation bool   // a relative Location is not resolved against Address
	SignInURL    string // replaces status 401 with a redirect
	MaxResponse  int64  // bytes of the body of a refusal

	// Until link, these are the service that defines the middleware and the label of Address.
	definer *Config
	label   string
}

// defaultAuthResponse leaves room for a sign-in page with its scripts inline.
const defaultAuthResponse = 4 << 20

func parseForwardAuth(s *section) *ForwardAuth {
	s.require("address")
	m := &ForwardAuth{definer: &s.p.Config, label: s.labels["address"].name}
	m.Address = read(s, "address", "", func(v string) (string, error) {
		_, err := parseAuthURL(v)
		if err == nil && s.p.Sharing.Private() && AuthService(v) == "" {
			err = fmt.Errorf("a private middleware may only ask a service of its own stack, as in http://NAME:PORT "+
				"(an admin can set the label %s=%s)", labels.Middlewares, labels.MiddlewaresShared)
		}
		return v, err
	})
	m.CA, m.SkipVerify = read(s, "tls.ca", "", certificates), s.boolean("tls.insecureskipverify", false)
	s.boolean("tls.caoptional", false) // accepted and ignored: it has no meaning for a TLS client
	m.RequestHeaders, m.ResponseHeaders = read(s, "authrequestheaders", nil, tokens), read(s, "authresponseheaders", nil, tokens)
	m.TrustForwarded, m.KeepMethod = s.boolean("trustforwardheader", false), s.boolean("preserverequestmethod", false)
	if patterns := s.labels["authresponseheadersregex"]; patterns.value != "" {
		m.ResponsePattern = s.regexp("authresponseheadersregex")
	}
	s.take("authresponseheadersregex") // an empty value is accepted
	if m.UserHeader = read(s, "headerfield", "", token); m.UserHeader != "" {
		m.ResponseHeaders = append(m.ResponseHeaders, m.UserHeader)
	}
	m.Cookies = read(s, "addauthcookiestoresponse", nil, tokens)
	m.KeepLocation, m.SignInURL = s.boolean("preservelocationheader", false), s.text("authsigninurl", "")
	if m.MaxResponse = s.number("maxresponsebodysize", -1, -1, math.MaxInt64); m.MaxResponse <= 0 {
		m.MaxResponse = defaultAuthResponse
	}
	if l := s.labels["forwardbody"]; s.boolean("forwardbody", false) {
		s.fail(l.name, unsupported+": the server gets no body, so remove the label if it does not need one")
	}
	s.take("maxbodysize") // accepted and ignored: it only applies to forwardbody
	return m
}

// parseAuthURL parses the address of a forwardauth. Its errors leave out the URL, which may have a password.
func parseAuthURL(address string) (*url.URL, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || strings.Contains(u.RawQuery, " ") || authPort(u) == 0 {
		return nil, errors.New("it is not a URL such as http://auth:4180/verify")
	}
	if u.User != nil {
		return nil, errors.New("the URL cannot have a user or a password")
	}
	return u, nil
}

// authPort returns the port of a URL or the default of its scheme, or 0 if the port is not valid.
func authPort(u *url.URL) uint16 {
	port, err := strconv.ParseUint(cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme]), 10, 16)
	if err != nil {
		return 0
	}
	return uint16(port)
}

var (
	serviceHost = regexp.MustCompile(`^(?:tasks\.)?([a-z0-9][a-z0-9_-]*)$`)
	// localHost matches the hosts without a dot that resolvers take for an address, such as 0x7f000001.
	localHost = regexp.MustCompile(`^(localhost|[0-9]+|0x[0-9a-f]*)$`)
)

// AuthService returns the service that the address of a forwardauth names, in lower case, or "" if it names none.
func AuthService(address string) string {
	u, err := parseAuthURL(address)
	if err != nil {
		return ""
	}
	match := serviceHost.FindStringSubmatch(strings.ToLower(u.Hostname()))
	if match == nil || localHost.MatchString(match[0]) {
		return ""
	}
	return match[1]
}

// tokens parses a list of names of headers or cookies.
func tokens(list string) ([]string, error) {
	names := splitList(list)
	for _, name := range names {
		if _, err := token(name); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// certificates accepts PEM text with at least one certificate.
func certificates(pem string) (string, error) {
	if !x509.NewCertPool().AppendCertsFromPEM([]byte(pem)) {
		return "", errors.New("the gateway reads no files: write the certificate itself, from -----BEGIN CERTIFICATE-----")
	}
	return pem, nil
}

func (m *ForwardAuth) link(c *compilation) (Middleware, error) {
	linked := *m
	linked.definer, linked.label = nil, ""
	name := AuthService(m.Address)
	if name == "" {
		return &linked, nil
	}
	address, _ := parseAuthURL(m.Address) // Parse has checked it
	port := authPort(address)
	server, err := c.findAuthServer(m.definer, name)
	if err == nil {
		err = server.checkAuthPort(port)
	}
	if err != nil {
		return nil, fmt.Errorf("label %s: %w", m.label, err)
	}
	linked.Target = server.target(Upstream{Port: port, Scheme: address.Scheme})
	return &linked, nil
}

// findAuthServer returns the service that a forwardauth of definer means by a name. A limited client must not be able to
// put a service of its own in the place of another's server, so a private service counts only within its stack or under
// its full name STACK_NAME.
func (c *compilation) findAuthServer(definer *Config, name string) (*unit, error) {
	inStack, byFullName := c.unitNamed(definer.Stack+"_"+name), c.unitNamed(name)
	switch private := definer.Sharing.Private(); {
	// STACK_name counts if it is related to the definer, unless a shared middleware would then ask a private service.
	// Here and below, a service that is not Wanted is returned only so that checkAuthPort says which label it lacks.
	case definer.Stack != "" && inStack != nil && (!Wanted(inStack.Config.labels) ||
		related(definer, inStack.Config) && !(definer.Sharing.Shared && inStack.Config.Sharing.Private())):
		return inStack, nil
	case private && byFullName != nil && related(definer, byFullName.Config):
		return byFullName, nil
	case private && byFullName != nil && !Wanted(byFullName.Config.labels) && strings.HasPrefix(name, strings.ToLower(definer.Stack)+"_"):
		return byFullName, nil
	case private:
		return nil, fmt.Errorf("its stack has no service %s with the label %s, and a private middleware reaches no others", name, labels.HTTPPort)
	case byFullName != nil && (!byFullName.Config.Sharing.Private() || byFullName.Config.namedAfterStack()):
		return byFullName, nil
	case inStack != nil || byFullName != nil:
		return nil, fmt.Errorf("a limited client has written the service %s: if it is the right one, write its full name STACK_NAME or share it (%s=%s)",
			cmp.Or(inStack, byFullName).Config.Name, labels.Middlewares, labels.MiddlewaresShared)
	}
	return nil, c.missingAuthServer(name)
}

// missingAuthServer returns the error for a name that no service has. A service STACK_name is only suggested: an
// unrelated one would answer 200, and so admit all clients.
func (c *compilation) missingAuthServer(name string) error {
	similar := slices.DeleteFunc(slices.Clone(c.settings.Services), func(s string) bool {
		return !strings.HasSuffix(strings.ToLower(s), "_"+name) || c.unitNamed(s).Config.Sharing.Private()
	})
	if len(similar) == 0 {
		return fmt.Errorf("there is no service %s: deploy it, or write its full name (network aliases do not count)", name)
	}
	slices.Sort(similar)
	return fmt.Errorf("there is no service %s: for one of another stack write the full name, such as %s",
		name, strings.Join(similar[:min(len(similar), 3)], " or "))
}

// unitNamed returns the service with a name, or nil. For one without labels for the gateway, it returns a unit that has only the name.
func (c *compilation) unitNamed(name string) *unit {
	if i := slices.IndexFunc(c.units, func(u *unit) bool { return strings.EqualFold(u.Config.Name, name) }); i >= 0 {
		return c.units[i]
	}
	if i := slices.IndexFunc(c.settings.Services, func(s string) bool { return strings.EqualFold(s, name) }); i >= 0 {
		return &unit{Source: Source{Config: Parse(c.settings.Services[i], nil)}}
	}
	return nil
}

// namedAfterStack reports whether a private service has the name STACK_…, and its client has the whole stack.
func (c *Config) namedAfterStack() bool {
	return c.Sharing.Group == c.Stack && strings.HasPrefix(c.Name, c.Stack+"_")
}

// checkAuthPort returns an error if a forwardauth cannot use a port of the service's tasks as its server.
func (u *unit) checkAuthPort(port uint16) error {
	config := u.Config
	switch reached := Wanted(config.labels) && slices.Contains(config.Ports(cmp.Or(u.Port, 80)), port); {
	case u.Unreachable || u.Gateway:
		return fmt.Errorf("the gateway does not reach the service %s, whose tasks are in the network host or none", config.Name)
	case !reached && config.options.HTTPPort != 0:
		return fmt.Errorf("the service %s has %s=%d, not %d: correct one of the two", config.Name, labels.HTTPPort, config.options.HTTPPort, port)
	case !reached:
		return fmt.Errorf("the gateway does not reach port %d of the service %s: add the label %s=%[1]d to it", port, config.Name, labels.HTTPPort)
	case len(config.options.HTTPLogin) > 0:
		return fmt.Errorf("the service %s has the label %s, which a forwardauth would bypass: remove one of the two", config.Name, labels.HTTPLogin)
	}
	return nil
}
