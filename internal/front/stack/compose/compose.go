// Package compose defines the wanted state of a stack, with types of the Engine API. Package reader
// creates it from Compose files, and the stack commands compare it with the swarm. This package
// does not import the Compose library, so that commands without Compose files start quickly.
package compose

import (
	"io"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

const (
	// LabelStack is Docker's label on all objects of a stack. It has the stack's name.
	LabelStack = "com.docker.stack.namespace"
	// LabelImage is Docker's label on a service. It has the image's name as in the file.
	LabelImage = "com.docker.stack.image"
	// Extension is the field of a service, network or config for those of its fields that Docker's schema refuses.
	Extension = "x-skep"
)

// Stack is the wanted state of a stack. It refers to other objects by name.
type Stack struct {
	Name     string
	Networks []network.CreateRequest `json:",omitempty"`
	Secrets  []Payload               `json:",omitempty"`
	Configs  []Payload               `json:",omitempty"`
	Services []Service               `json:",omitempty"` // each after the services that it depends on
}

// Payload is a secret or config of the stack.
type Payload struct {
	Name       string
	Labels     map[string]string `json:",omitempty"`
	Driver     *swarm.Driver     `json:",omitempty"`
	Templating *swarm.Driver     `json:",omitempty"`
	Data       []byte            `json:"-"` // not stored in revisions
	Sum        string            // checksum of the content
}

// Service is a service of the stack, with its dependencies.
type Service struct {
	Name  string // as in the file
	Spec  swarm.ServiceSpec
	After []After `json:",omitempty"`

	Build *Build `json:"-"` // nil unless the file says how to build its image
	// Built means that its image is the result of Build. Source is the checksum of what was built, if there is one.
	Built  bool   `json:",omitempty"`
	Source string `json:",omitempty"`
}

// After is a dependency on another service of the stack.
type After struct {
	Service   string
	Healthy   bool // wait until it is healthy, not only started
	Completed bool `json:",omitempty"` // wait until it has completed
	Restart   bool // restart the service when the dependency changes
	Optional  bool // continue if the dependency fails
}

// Job reports whether a spec describes a job, whose tasks are meant to end.
func Job(spec *swarm.ServiceSpec) bool {
	return spec.Mode.ReplicatedJob != nil || spec.Mode.GlobalJob != nil
}

// Scoped returns the name that an object of a stack has in the swarm.
func Scoped(stack, name string) string { return stack + "_" + name }

// InlineProfile reports whether the value of the security option seccomp is a profile in JSON, and not its path.
func InlineProfile(value string) bool { return strings.HasPrefix(strings.TrimSpace(value), "{") }

// Files has the merged content of a stack's Compose files.
type Files interface {
	// Stack converts the files to a stack with the given name.
	Stack(name string) (*Stack, error)
	// YAML returns them as one Compose file.
	YAML() ([]byte, error)
	// Portable returns them as one Compose file that refers to no others. It has the content of
	// configs, but secrets as external ones. names has the names that secrets and configs have in
	// the swarm, by the ones of Stack. It has no builds, but the images of the services that were built.
	Portable(stack string, names, images map[string]string) ([]byte, error)
	// Texts returns the given files as they were written, without those that they include or extend.
	Texts() []Text
	// Remarks returns the fields that a swarm cannot honour, such as "services.web.devices", and
	// notes for the user.
	Remarks() (ignored, notes []string)
}

// Text is a Compose file as it was written. Its variables are not replaced.
type Text struct {
	Name    string // without the directory; "-" is the standard input
	Content string
}

// Source selects Compose files and their variables.
type Source struct {
	Files    []string  // "-" is Stdin
	EnvFiles []string  // instead of the .env beside the first file
	Profiles []string  // the profiles that are active
	Environ  []string  // of the caller: KEY=VALUE
	Stdin    io.Reader // read if a file is "-"
	Literal  bool      // do not replace variables
	Alone    bool      // the files must not refer to other files, since they come from another computer
}
