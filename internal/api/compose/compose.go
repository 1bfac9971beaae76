// Package compose defines the wanted state of a stack, with types of the Engine API. Package reader
// creates it from Compose files, and the stack commands compare it with the swarm. This package
// does not import the Compose library, so that commands without Compose files start quickly.
package compose

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/references"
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
	// Uploads has the number of files of each uploaded path, by its name.
	Uploads map[string]int `json:",omitempty"`
	// Fixed has the variables that only a deploy of the files can change, such as the tag of an image or the argument of a
	// build. For those that the stack stored, it has the cluster.VariableSum of the value that was used.
	Fixed map[string]string `json:",omitempty"`
	// Given has the checksums of the other variables in Fixed, which came from the shell or from .env.
	Given map[string]string `json:",omitempty"`
	// FixedPrefixes begin the names of further such variables, which the build would get if the stack stored them.
	FixedPrefixes []string `json:",omitempty"`
	// Recipe is nil unless skep has generated the project's Dockerfile.
	Recipe *Recipe `json:",omitempty"`
	// Untraced means that the stack is from a release up to 1.3, and has parts of files that were not kept. These may
	// have used any variable.
	Untraced bool `json:",omitempty"`
	// RecordsEnvFiles means that its services have EnvFiles and FileVariables, which releases up to 1.4 did not store.
	RecordsEnvFiles bool `json:",omitempty"`

	// The other fields are not stored in revisions. Package translate reads the first four.
	Paths      []Path `json:"-"` // each after those that contain it
	OneNode    bool   `json:"-"`
	Owners     Owners `json:"-"` // empty unless the files choose
	ForCompose bool   `json:"-"` // its files are written for Compose, not for a swarm
	// Variables has the values of those that the files use, and Stored the names of those that the stack stores. Unbound has
	// those that the reader has found to be fixed.
	Variables       map[string]string `json:"-"`
	Stored, Unbound []string          `json:"-"`
	// Inactive has the names in the swarm of the services whose profiles are not enabled.
	Inactive []string `json:"-"`
	// Site is the service for which the files ask for a URL, or "".
	Site string `json:"-"`
	// ToGenerate has the variables that the files want generated, and that neither the shell nor the stack has. Each
	// has its Placeholder as its value.
	ToGenerate []Generated `json:"-"`
	// Obstacles keep the stack from being deployed. They are collected, so that one run names all.
	Obstacles []error `json:"-"`
	// Read names the Compose files and files of variables that were read, relative to the project where possible.
	Read []string `json:"-"`
	// Inputs are the absolute paths of those files, and of the secrets and configs that services or their builds use.
	Inputs []string `json:"-"`
	// SecretFiles are the absolute paths of .env and the files of secrets.
	SecretFiles []string `json:"-"`
	// Translations has the lines for the plan that say how an object differs from the files, by its kind and name.
	Translations map[[2]string][]string `json:"-"`
}

// Owners says to whom uploaded files belong.
type Owners string

// The values of x-skep.owners.
const (
	KeepOwners Owners = "keep" // each file has its numeric owner
	RootOwner  Owners = "root" // the files of the user who deploys belong to root
)

// Explain adds a line to Translations.
func (s *Stack) Explain(kind, name, format string, args ...any) {
	if s.Translations == nil {
		s.Translations = map[[2]string][]string{}
	}
	if key, line := [2]string{kind, name}, fmt.Sprintf(format, args...); !slices.Contains(s.Translations[key], line) {
		s.Translations[key] = append(s.Translations[key], line)
	}
}

// Payload is a secret or config of the stack.
type Payload struct {
	Name       string
	Labels     map[string]string `json:",omitempty"`
	Driver     *swarm.Driver     `json:",omitempty"`
	Templating *swarm.Driver     `json:",omitempty"`
	Data       []byte            `json:"-"` // not stored in revisions
	Sum        string            // checksum of the content
	// Unread means that Data only stands for the output of a command that was not run.
	Unread bool `json:"-"`
	// Key is the name of a secret in the files, if a stored secret can replace it.
	Key string `json:",omitempty"`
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
	// OneShot means that its program is expected to end, and is not started again after the exit code 0.
	OneShot bool `json:",omitempty"`
	// NamesReplicas means that the files say how many replicas it has.
	NamesReplicas bool `json:",omitempty"`
	// StartsStopped means that it has no replicas until it is scaled, like most lines of a Procfile.
	StartsStopped bool `json:",omitempty"`
	// OwnersKept means that it was deployed with KeepOwners, and not with RootOwner.
	OwnersKept bool `json:",omitempty"`
	// KeepsData means that it has the label skep.keep-data because its files are meant for one host.
	KeepsData bool `json:",omitempty"`
	// PrefersStartFirst means that it was created with a host name, so that its default order is start-first while
	// two of its tasks can run at once.
	PrefersStartFirst bool `json:",omitempty"`

	// AllVariables means that it gets all variables of the stack, through env_file, except those in OwnVariables.
	AllVariables bool     `json:",omitempty"`
	OwnVariables []string `json:",omitempty"`
	// EnvFiles are its env files other than .env. If it has any, or was edited in the dashboard, FileVariables
	// names all that it has from env files.
	EnvFiles      []string `json:",omitempty"`
	FileVariables []string `json:",omitempty"`
	// Templates has the texts of Spec that have the values of variables, with references in their place.
	Templates map[references.Place]string `json:"-"`

	// These say what the files ask for and Spec lacks, until package translate has decided on them.
	Aliases []string          `json:"-"` // from container_name and links
	Rights  map[string]string `json:"-"` // container labels, such as skep.privileged for the field privileged
	MayEnd  bool              `json:"-"` // it looks like a one-shot service, and has no restart policy
	Expose  []string          `json:"-"`
	// PullAlways means that the files ask for the newest image of its tag (pull_policy: always).
	PullAlways bool `json:"-"`
}

// DefaultReplicas returns the number of replicas that the service has if neither the files nor a setting name one.
func (s *Service) DefaultReplicas() uint64 {
	if s.StartsStopped {
		return 0
	}
	return 1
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

// ObjectName returns the name of a service or network without dots, which a swarm refuses there.
func ObjectName(name string) string { return strings.ReplaceAll(name, ".", "-") }

// ServiceName returns the name that a service of a stack has in the swarm.
func ServiceName(stack, service string) string { return ObjectName(Scoped(stack, service)) }

// SameServiceIn returns the name in the swarm that a service of the stack from has in another stack.
func SameServiceIn(stack, from, name string) string {
	return ServiceName(stack, strings.TrimPrefix(name, ServiceName(from, "")))
}

// WebPort returns the one of ports that is most usual for HTTP, or 0 if none is usual.
func WebPort(ports []uint32) uint32 {
	for _, usual := range []uint32{80, 8080, 3000, 8000, 5000, 4000} {
		if slices.Contains(ports, usual) {
			return usual
		}
	}
	return 0
}

// InlineProfile reports whether the value of the security option seccomp is a profile in JSON, and not its path.
func InlineProfile(value string) bool { return strings.HasPrefix(strings.TrimSpace(value), "{") }

// Files has the merged content of a stack's Compose files.
type Files interface {
	// Name returns the name that Compose gives the project. For files that were named, it returns "" instead of the name
	// of their folder, so that a forgotten argument does not create a second stack.
	Name() string
	// Stack converts the files to a stack with the given name.
	Stack(name string) (*Stack, error)
	// YAML returns them as one Compose file.
	YAML() ([]byte, error)
	// Portable returns them as one Compose file that refers to no others. It has the content of
	// configs, but secrets as external ones. names has the names that secrets and configs have in
	// the swarm, by the ones of Stack. The built images and the mounts of paths are those of deployed.
	Portable(deployed *Stack, names map[string]string) ([]byte, error)
	// Texts returns the given files as they were written, without those that they include or extend.
	Texts() []Text
	// Remarks returns the fields that a swarm cannot honour, such as "services.web.devices", and
	// notes for the user. unset has the variables that are empty because they are not set.
	Remarks() (ignored, notes, unset []string)
}

// Generated is a variable that should have a random value.
type Generated struct {
	Name      string
	InEnvFile bool // .env has a value, which may be one for development
}

// Placeholder returns the value that a variable has until it is generated. The final dot keeps a search for one
// placeholder from finding that of a longer name.
func (g Generated) Placeholder() string { return "to-be-generated." + g.Name + "." }

// Text is a Compose file as it was written. Its variables are not replaced.
type Text struct {
	Name    string // without the directory; "-" is the standard input
	Content string
}

// Source selects Compose files and their variables.
type Source struct {
	Files    []string  // "-" is Stdin; without any, they are found as Compose finds them
	EnvFiles []string  // instead of the .env beside the first file
	Profiles []string  // the profiles that are active
	Environ  []string  // of the caller: KEY=VALUE
	Stdin    io.Reader // read if a file is "-"
	Literal  bool      // do not replace variables
	Pasted   bool      // the files are text from another computer, as in the dashboard, so they must not refer to files of this one
	Cloned   bool      // the working directory has only the files of a commit
	// NoCommands leaves the secrets that come from a command Unread, so that comparing the files of a stranger is safe.
	NoCommands bool
	// Lenient makes missing variables, env files and files of secrets Stack.Obstacles instead of errors.
	Lenient bool
	// OnFirstFile is called with the first Compose file before it is parsed. It may be nil.
	OnFirstFile func(path string, content []byte, implied bool)
	// Name is that of the stack whose values are in Stored. Running is called for an implied project, which keeps what
	// that stack relies on. If it is nil, the stack is new.
	Name    string
	Running func() Running
	// NotGenerated are variables that keep their values from .env, although the files want them generated.
	NotGenerated []string
	NameOnly     bool // read only what Files.Name needs; the result's other methods must not be called

	// Contents gets each of Files when it is first read, so that later reads also work with a pipe. It may be nil.
	Contents map[string][]byte

	Stored skepapi.DeployInput // what the swarm adds
}

// Specs returns the specs of the stack's services, which the caller may change.
func (s *Stack) Specs() (specs []*swarm.ServiceSpec) {
	for i := range s.Services {
		specs = append(specs, &s.Services[i].Spec)
	}

	return specs
}
