package skepapi

import "time"

// RemovalRequest is the body of POST /skep/stacks/{name}/remove. A client sends it before it removes the objects of a
// stack, so that no deploy creates them again, and afterwards, so that the host names are free when it returns.
type RemovalRequest struct {
	DryRun bool `json:",omitempty"`
	// Volumes means that the client goes on to remove the stack's volumes. That gives up the databases in its containers too.
	Volumes bool `json:",omitempty"`
}

// StackInventory is what a stack has besides its services, networks, secrets and configs.
type StackInventory struct {
	// Source is the URL of the repository that it follows, or "". PreviewOf is "" unless it is a preview.
	Source, PreviewOf string `json:",omitempty"`
	// Values are the names of its variables, secrets and logins, also of those for previews. HostNames are those of its
	// site, its settings and its seal.
	Values, HostNames, Previews []string `json:",omitempty"`
	Keys, Sealed, Settings      bool     `json:",omitempty"`
	Revisions, Volumes          int      `json:",omitempty"` // their numbers
	// Warnings say what other stacks lose with it.
	Warnings []string `json:",omitempty"`
}

// PurgeRequest is the body of POST /skep/stacks/{name}/purge.
type PurgeRequest struct {
	DryRun bool `json:",omitempty"`
	// NoBackup means that the values are not put into the backups first.
	NoBackup bool `json:",omitempty"`
	// KeptVolumes are the names of volumes that stay although the stack has created them. Those that other stacks use, or
	// that are external to a service, stay in any case.
	KeptVolumes []string `json:",omitempty"`
}

// PurgePlan is the answer to a PurgeRequest. GET /skep/removals shows how the purge goes on.
type PurgePlan struct {
	StackInventory
	// Target is the backup target that gets the values first, or "". Backup is the id of that backup, once it is requested.
	Target, Backup string `json:",omitempty"`
	// LosesValues means that the stack has values or keys, and that no backup of them is made. Only a dry run and a request
	// with NoBackup can have it.
	LosesValues bool `json:",omitempty"`
	// Clients are those whose access names the stack. They stay.
	Clients []string `json:",omitempty"`
}

// RemovedStack is an element of GET /skep/removals: a stack that is removed and still has data or settings, or whose purge
// is under way or has failed.
type RemovedStack struct {
	Name string
	// Removed is when it lost its services. It is zero if it has some.
	Removed time.Time `json:",omitzero"`
	// Purging means that a purge is under way, and Err is then the error of its last attempt. Otherwise Err is why the last
	// purge has removed nothing.
	Purging bool   `json:",omitempty"`
	Err     string `json:",omitempty"`
}

// ValuesRestore is the body of POST /skep/stacks/{name}/restore-values.
type ValuesRestore struct {
	// Backup is the id of a backup that a purge has made, or its beginning. If it is empty, the last purge of a stack with
	// this name counts.
	Backup string `json:",omitempty"`
}
