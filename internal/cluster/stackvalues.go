package cluster

import (
	"crypto/sha256"
	"fmt"
	"maps"
)

// StackValues are what each deploy of a stack adds to its Compose files.
type StackValues struct {
	// Variables count as lines of the project's .env, and win over those.
	Variables map[string]string `json:",omitempty"`
	// Secrets has the content of secrets by their keys in the Compose files, whatever source the files name.
	Secrets map[string][]byte `json:",omitempty"`
	// Logins has USER:PASSWORD by registry. Only deploys from git use them.
	Logins map[string][]byte `json:",omitempty"`
	Site   StackSite         `json:",omitzero"`
	// Backup is the schedule of the services that write to a volume and have no schedule of their own.
	Backup string `json:",omitempty"`
	// Writers says who has set each of AllVariables. Only managers see it.
	Writers map[string]VariableWriter `json:",omitempty"`
}

// VariableWriter is the client that has set a variable.
type VariableWriter struct {
	Client string `json:",omitempty"` // If Client is empty, it had all rights.
	Sum    string // the VariableSum of the value that it set; the writer does not count for another value
}

// VariableSum returns the checksum of a variable's value.
func VariableSum(value string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(value))) }

// UnknownWriter stands for a client that may be limited, and whose name is not recorded.
const UnknownWriter = "an unknown client"

// HostVariable is the variable with the host name of a stack.
const HostVariable = "SKEP_HOST"

// AllVariables returns a copy of Variables in which HostVariable defaults to the host name of the site, if there is one.
func (v StackValues) AllVariables() map[string]string {
	all := map[string]string{}
	if v.Site.HostName != "" {
		all[HostVariable] = v.Site.HostName
	}
	maps.Copy(all, v.Variables)
	return all
}

// StackSite gives a service of a stack a host name. If Service or Port is zero, the deploy chooses it by the ports in the files.
type StackSite struct {
	HostName string
	Service  string `json:",omitempty"` // as in the files
	Port     uint16 `json:",omitempty"`
}

// IsZero reports whether nothing is set.
func (v StackValues) IsZero() bool {
	return len(v.Variables)+len(v.Secrets)+len(v.Logins) == 0 && v.Site == StackSite{} && v.Backup == ""
}

// BoundValues are the values that the leader fills into the references of a revision.
type BoundValues struct {
	Variables map[string]string `json:",omitempty"`
	// HostName is that of the site; see HostVariable.
	HostName string `json:",omitempty"`
	// Secrets are by their keys in the Compose files.
	Secrets map[string]BoundSecret `json:",omitempty"`
}

// BoundSecret is a stored secret, with the checksum that names its version.
type BoundSecret struct {
	Data []byte
	Sum  string
}

// AllVariables is as for StackValues.
func (v BoundValues) AllVariables() map[string]string {
	return StackValues{Variables: v.Variables, Site: StackSite{HostName: v.HostName}}.AllVariables()
}
