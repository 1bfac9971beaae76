package cluster

import "slices"

// StackSettings are what an installation needs beyond its files. They outlast deploys, rollbacks and the removal of the
// services. The stack's own host name is StackValues.Site, since it is also a variable.
type StackSettings struct {
	// HostNames are served in addition to those of the files, in the order in which they were added.
	HostNames []AddedHostName `json:",omitempty"`
	// MainHostName is the name to which the other names of its site redirect. If it is empty, none does.
	MainHostName string `json:",omitempty"`
	// Replicas count for services whose files name none.
	Replicas []ServiceReplicas `json:",omitempty"`
	// Kept are the paths that `skep stack keep` has put into volumes.
	Kept []KeptPath `json:",omitempty"`
}

// Limits of StackSettings.
const MaxAddedHostNames, MaxServiceReplicas, MaxKeptPaths = 1000, 2000, 100

// ServiceRef names a service of a stack in a way that outlasts a change of its name.
type ServiceRef struct {
	// Service is the name in the swarm.
	Service string `json:",omitempty"`
	// Site is the first entry that the service had in the label skep.http.host, or "". If the stack lacks Service, the
	// reference is to the service that has this entry.
	Site string `json:",omitempty"`
}

// AddedHostName is a host name that the files of a stack do not have.
type AddedHostName struct {
	// Name is an entry of the label skep.http.host in its canonical form.
	Name string
	// If Service is empty, Name is another name of a whole site, with the paths that other services have there. That is
	// the site at the host name in Site, or else the stack's only one.
	ServiceRef
}

// ServiceReplicas is the number to which a service was scaled.
type ServiceReplicas struct {
	ServiceRef
	Replicas uint64
}

// IsZero reports whether nothing is set.
func (s StackSettings) IsZero() bool {
	return len(s.HostNames)+len(s.Replicas)+len(s.Kept) == 0 && s.MainHostName == ""
}

// HasHostName reports whether a name was added.
func (s StackSettings) HasHostName(name string) bool {
	return slices.ContainsFunc(s.HostNames, func(h AddedHostName) bool { return h.Name == name })
}

// RemoveHostName removes an added name, if there is one. It does not change what a copy of s has.
func (s *StackSettings) RemoveHostName(name string) {
	s.HostNames = slices.DeleteFunc(slices.Clone(s.HostNames), func(h AddedHostName) bool { return h.Name == name })
}
