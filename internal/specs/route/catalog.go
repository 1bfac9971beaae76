package route

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// stackLabel is the label by which a service belongs to a stack.
const stackLabel = "com.docker.stack.namespace"

// Catalog has the services that define a middleware, by its name, the oldest first.
type Catalog map[string][]*Config

// Add adds a service that is younger than those added before.
func (c Catalog) Add(service *Config) {
	for name := range service.Middlewares {
		c[name] = append(c[name], service)
	}
}

// asGateway returns the configuration of the gateway's own service. Its middlewares are shared, and each is also found
// as NAME@file unless a label has that name.
func (c Config) asGateway() *Config {
	c.gateway, c.Sharing, c.Middlewares = true, labels.Sharing{Shared: true}, maps.Clone(c.Middlewares)
	for name, definition := range maps.Clone(c.Middlewares) {
		if _, has := c.Middlewares[name+"@file"]; !has && !strings.Contains(name, "@") {
			c.Middlewares[name+"@file"] = definition
		}
	}
	return &c
}

// Find returns the service whose definition of a middleware the routers of user get, or nil.
func (c Catalog) Find(user *Config, name string) (best *Config) {
	if strings.Contains(name, "@") { // of another provider than labels
		if i := slices.IndexFunc(c[name], func(definer *Config) bool { return definer.gateway }); i >= 0 {
			return c[name][i]
		}
		return nil
	}
	if _, own := user.Middlewares[name]; own {
		return user
	}
	highest := hidden
	for _, definer := range c[name] {
		if p := precedenceOf(definer, user); p > highest {
			best, highest = definer, p
		}
	}
	return best
}

// Sharable reports whether a service that is not private defines a middleware.
func (c Catalog) Sharable(name string) bool {
	return !strings.Contains(name, "@") && slices.ContainsFunc(c[name], func(definer *Config) bool { return !definer.Sharing.Private() })
}

// precedence orders the definitions of a middleware. Among equals the oldest counts.
type precedence int

const (
	hidden    precedence = iota // the user does not find the definition
	fallback                    // private, in the user's stack, of a client that has only a part of the stack
	swarmWide                   // neither the definer nor the user is private
	ofStack                     // private, in the stack of a user that is not private
	shared                      // an admin has shared it
	local                       // in the stack of a private user
)

// precedenceOf returns the precedence of definer's middlewares for the routers of user, which is a service too.
func precedenceOf(definer, user *Config) precedence {
	d, u := definer.Sharing, user.Sharing
	// Services without a stack count as one stack only if they are in the same Sharing.Group.
	sameStack := definer.Stack == user.Stack && (user.Stack != "" || d.Group == u.Group)
	switch {
	case d.Private() && (!sameStack || u.Shared): // the chains of a shared service are for everyone
		return hidden
	case d.Private() && d.Group != user.Stack && d.Group != u.Group: // its client has only a part of the stack
		return fallback
	case sameStack && u.Private():
		return local
	case sameStack && d.Private(): // a client must not replace a shared middleware in front of routes that others have written
		return ofStack
	case d.Shared:
		return shared
	case !u.Private():
		return swarmWide
	}
	return hidden
}

// maxSteps bounds the middlewares of a router, including those in chains. It also ends cycles.
const maxSteps = 100

// Unresolved is the error for a middleware that a router cannot use.
type Unresolved struct {
	Name string
	// Definer is the service whose definition is not understood. It is nil if no definition is found, or if TooLong.
	Definer *Config
	TooLong bool
}

func (e *Unresolved) Error() string {
	switch {
	case e.TooLong:
		return fmt.Sprintf("middleware %q: a chain contains itself or has more than %d members", e.Name, maxSteps)
	case e.Definer != nil:
		return fmt.Sprintf("middleware %q: its labels are not understood", e.Name)
	}
	return fmt.Sprintf("middleware %q: no service defines it for this one", e.Name)
}

// Resolve returns the middlewares that a router of user names, with chains replaced by their members. If it returns
// an error, which is an *Unresolved, the router must refuse its requests.
func (c Catalog) Resolve(user *Config, names []string) ([]Middleware, error) {
	var all []Middleware
	steps := 0
	var add func(user *Config, names []string) error
	add = func(user *Config, names []string) error {
		for _, name := range names {
			definer := c.Find(user, name)
			if definer == nil {
				return &Unresolved{Name: name}
			}
			if steps++; steps > maxSteps {
				return &Unresolved{Name: name, TooLong: true}
			}
			for _, m := range definer.Middlewares[name] {
				switch m := m.(type) {
				case *Invalid:
					return &Unresolved{Name: name, Definer: definer}
				case *Chain:
					if err := add(chainUser(definer, user), m.Names); err != nil {
						return err
					}
				default:
					all = append(all, m)
				}
			}
		}
		return nil
	}
	err := add(user, names)
	return all, err
}

// chainUser returns the service from whose point of view the members of a chain are looked up. A private chain must
// not reach further than its service does, and a shared one must work for services that could not find its members
// themselves.
func chainUser(definer, user *Config) *Config {
	if definer.Sharing.Private() && !user.Sharing.Private() || definer.Sharing.Shared && user.Sharing.Private() {
		return definer
	}
	return user
}
