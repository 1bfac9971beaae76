package skepapi

// StackSettings is the answer of GET and POST /skep/stacks/{name}/settings.
type StackSettings struct {
	// HostNames has the stack's own name, the added ones, and then the others in the labels of its services.
	HostNames []HostName `json:",omitempty"`
	// MainHostName is the name to which the other names of its site redirect, or "".
	MainHostName string `json:",omitempty"`
	// Replicas has the numbers to which services were scaled, by their names in the swarm.
	Replicas map[string]uint64 `json:",omitempty"`
}

// HostName is a host name of a stack.
type HostName struct {
	Name   string // NAME or NAME/PATH
	Origin HostNameOrigin
	// Service gets the requests. If it is empty, none does, and Problem says why.
	Service, Problem string `json:",omitempty"`
}

// HostNameOrigin says where a host name is stored.
type HostNameOrigin string

// The origins of host names.
const (
	OwnHostName   HostNameOrigin = "own"   // ValuesChange.Site changes it
	AddedHostName HostNameOrigin = "added" // SettingsChange.RemoveHostNames removes it
	FileHostName  HostNameOrigin = "files"
)

// SettingsChange is the body of POST /skep/stacks/{name}/settings. It takes effect at once, and replaces no task. The stack
// need not exist, and only an admin changes the settings of one that is not sealed.
type SettingsChange struct {
	AddHostNames, RemoveHostNames []string `json:",omitempty"`
	// If MainHostName is nil, it stays as it is. An empty one ends the redirects.
	MainHostName *string `json:",omitempty"`
}
