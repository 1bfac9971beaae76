package plan

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
)

// replaceRedisCommands takes the password out of the command of a Redis that release 1.3 added, in the steps that replace
// its task anyway.
func (p *Plan) replaceRedisCommands() {
	for i, s := range p.Steps {
		if !s.WritesService() || !dbpassword.IsRedis(s.Service.Spec.TaskTemplate.ContainerSpec) {
			continue
		}

		next := *s.Service
		if live := p.have.Service(s.Name); live != nil && sameTasks(&live.Spec, &next.Spec, p.have) {
			continue
		}

		next.Spec.TaskTemplate.ContainerSpec = dbpassword.WithoutArgument(next.Spec.TaskTemplate.ContainerSpec)
		p.Steps[i].Service = &next
	}
}

// sameTasks reports whether the task templates of two specs are equal.
func sameTasks(a, b *swarm.ServiceSpec, have *State) bool {
	from, to := swarm.ServiceSpec{TaskTemplate: a.TaskTemplate}, swarm.ServiceSpec{TaskTemplate: b.TaskTemplate}
	if len(specdiff.Compare(from, to, have.NetworkNames)) > 0 {
		return false
	}

	// Compare takes the two commands of Redis for one.
	return slices.Equal(a.TaskTemplate.ContainerSpec.Args, b.TaskTemplate.ContainerSpec.Args)
}

// followedPasswords returns the variables from which a database takes its passwords at each start.
func followedPasswords(spec *swarm.ServiceSpec) []string {
	c := spec.TaskTemplate.ContainerSpec
	if dbpassword.IsRedis(c) {
		return []string{dbpassword.RedisVariable}
	}
	if server := dbpassword.ServerOf(spec.Labels, c); server != nil {
		return server.Variables
	}

	return nil
}

// warnOfNewPasswords adds a warning to the steps that change the password of a database from `skep stack add`.
func warnOfNewPasswords(steps []Step, have *State) {
	for i, s := range steps {
		if s.Verb != skepapi.Update || s.Service == nil || s.Warning != "" {
			continue
		}

		differs := func(name string) bool {
			former, _ := dbpassword.Lookup(envOf(&have.Service(s.Name).Spec), name)
			next, _ := dbpassword.Lookup(envOf(&s.Service.Spec), name)
			return former != next
		}
		if slices.ContainsFunc(followedPasswords(&s.Service.Spec), differs) {
			steps[i].Warning = "it restarts with a new password, so its clients fail until their own tasks are replaced"
		}
	}
}

// maxPassword keeps a password well within the lines that the servers read.
const maxPassword = 512

// urlPassword matches the passwords that RFC 3986 allows in a URL without escapes.
var urlPassword = regexp.MustCompile(`^[\w.~!$&'()*+,;=:-]*$`)

// checkPasswords returns an error for each new password that would not work in a database from `skep stack add`.
func (p *Plan) checkPasswords() (all []error) {
	if p.Cause == cluster.ByAutoRollback {
		return nil
	}

	for _, s := range p.Steps {
		if !s.WritesService() {
			continue
		}

		var known []string
		if live := p.have.Service(s.Name); live != nil {
			known = envOf(&live.Spec)
		}

		for i, name := range followedPasswords(&s.Service.Spec) {
			password, _ := dbpassword.Lookup(envOf(&s.Service.Spec), name)
			isOptional := i > 0 && password == ""
			if isOptional || slices.Contains(known, name+"="+password) {
				continue
			}

			if fault := passwordFault(password, p.Stack); fault != "" {
				all = append(all, errs.Invalidf("service %s: the password in %s %s", s.Name, name, fault))
				break
			}
		}
	}

	return all
}

// passwordFault says why a password would not work, or returns "".
func passwordFault(password string, stack *compose.Stack) string {
	switch {
	case password == "":
		return "is empty"
	case len(password) > maxPassword:
		return fmt.Sprintf("is longer than %d bytes", maxPassword)
	case strings.ContainsFunc(password, unicode.IsControl):
		return "has a line break or another control character"
	case urlPassword.MatchString(password):
		return ""
	}

	for _, s := range stack.Services {
		for _, variable := range envOf(&s.Spec) {
			name, value, _ := strings.Cut(variable, "=")
			if _, rest, _ := strings.Cut(value, "://"); strings.Contains(rest, ":"+password+"@") {
				return fmt.Sprintf("has a character that would break the URL in %s of %s: use only letters of ASCII, digits and "+
					"-._~!$&'()*+,;=:", name, s.Spec.Name)
			}
		}
	}

	return ""
}

// envOf returns the variables of a spec's containers.
func envOf(spec *swarm.ServiceSpec) []string {
	if c := spec.TaskTemplate.ContainerSpec; c != nil {
		return c.Env
	}

	return nil
}
