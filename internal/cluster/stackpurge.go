package cluster

import "time"

// StackPurge is an admin's request to remove all of a stack but its backups. It waits for Backup, and then sets
// Stack.Removing.
type StackPurge struct {
	Since time.Time
	// Backup is the id of the backup of the swarm's state that has the stack's values. It is empty if none is made.
	Backup string `json:",omitempty"`
	// KeptVolumes are the names of volumes that stay although they have the stack's label.
	KeptVolumes []string `json:",omitempty"`
	// Err is why the purge was given up before it removed anything.
	Err string `json:",omitempty"`
}

// Active reports whether the purge is under way. p may be nil.
func (p *StackPurge) Active() bool { return p != nil && p.Err == "" }

// Ending reports whether the leader is removing the stack with its volumes, or is about to.
func (s *Stack) Ending() bool { return s.Removing || s.Purge.Active() }

// IsRemoved reports whether the stack has lost its services, and has not been deployed since. s may be nil.
func (s *Stack) IsRemoved() bool { return s != nil && !s.Removed.IsZero() }

// HasValues reports whether the record has values or keys, which no file of the project can bring back.
func (s *Stack) HasValues() bool {
	count := func(v StackValues) int { return len(v.Variables) + len(v.Secrets) + len(v.Logins) }
	return count(s.Values)+count(s.PreviewValues) > 0 || s.AgeKey != ""
}
