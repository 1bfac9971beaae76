package cluster

import (
	"encoding/json"
	"time"
)

// Stack is the managers' record of a stack that `skep stack` deploys. It exists as long as the stack has a revision or
// is Configured.
type Stack struct {
	Name string
	Meta
	// Oldest and Revision are the numbers of the first and the last revision that are kept, or 0.
	Oldest, Revision int `json:",omitempty"`
	// Served has the beginnings of the commits that have served, the newest last. It reaches further back than the
	// revisions, since a tag may be months old.
	Served []string `json:",omitempty"`
	// Migrated is a checksum of the jobs and hooks that have last run on the data, or "" if that is not known. It outlasts
	// the revisions.
	Migrated string `json:",omitempty"`
	FormerHistory

	// NoLinkLocal closes link-local addresses to the stack's tasks. Its first revision sets it, unless the stack has
	// services already, which may need them.
	NoLinkLocal bool `json:",omitempty"`

	// Seal is nil unless the stack is sealed.
	Seal *Seal `json:",omitempty"`
	// Images are those that a sealed stack has built or may pull, by their digests, and those that it ran when it was
	// sealed. These are full references if they had no digest.
	Images []string `json:",omitempty"`

	Values, PreviewValues StackValues `json:",omitzero"`
	// Running has the values of the live revision.
	Running BoundValues `json:",omitzero"`
	// Replaced has the values before the last revision that has served with other ones.
	Replaced BoundValues `json:",omitzero"`
	// Undone has the names of those Values that a failed revision has tried, and that have not been set or served since.
	Undone []string `json:",omitempty"`

	Settings StackSettings `json:",omitzero"`
	// Maintenance is nil unless visitors get a page about that.
	Maintenance *Maintenance `json:",omitempty"`

	// AgeKey and PreviewAgeKey are set when the stack first follows git. They stay, since files are encrypted for them.
	AgeKey, PreviewAgeKey string `json:",omitempty"`
	// At most one of Follow and Preview is set.
	Follow  *StackFollow  `json:",omitempty"`
	Preview *StackPreview `json:",omitempty"`
	// Temporary is nil unless the stack is an isolated copy that no user has asked for by its name.
	Temporary    *TemporaryCopy `json:",omitempty"`
	RestoreCheck RestoreCheck   `json:",omitzero"`
	// Head is the commit that the stack's branch had at the last poll. If it is empty, the next poll treats the branch's
	// commit as new.
	Head string `json:",omitempty"`
	// AskedBy is the client that has asked for that, or "".
	AskedBy string `json:",omitempty"`
	// Rebuild becomes Build.Rebuild of the commit that the next poll queues.
	Rebuild bool `json:",omitempty"`
	// Expires is when the stack is removed with its volumes. If it is zero, the stack stays.
	Expires time.Time `json:",omitzero"`
	// Removed is when the stack lost its last service. Until the next deploy sets it to zero, its host names are free.
	Removed time.Time `json:",omitzero"`
	// Purge is nil unless a purge is under way or has failed.
	Purge *StackPurge `json:",omitempty"`
	// Removing means that the removal of an expired stack, of a preview or by a purge has begun.
	// RemovalErr is the error of its last attempt.
	Removing   bool   `json:",omitempty"`
	RemovalErr string `json:",omitempty"`
}

// Configured reports whether the record has settings that outlive the stack's services.
func (s *Stack) Configured() bool {
	if s.IsClosed() { // its values are those of its source, and its seal is needed only for the removal
		return s.Removing || s.Temporary != nil
	}

	hasValues := !s.Values.IsZero() || !s.PreviewValues.IsZero() || s.AgeKey != ""
	hasSettings := !s.Settings.IsZero() || s.Maintenance != nil || !s.Expires.IsZero()

	return s.Seal != nil || hasValues || hasSettings
}

// FormerHistory is what releases up to 1.3 have stored in place of revisions. Only package migrations reads it.
type FormerHistory struct {
	Deploys, Open, Runs, Risks json.RawMessage `json:",omitempty"`
}

// Converted reports whether nothing is left to convert.
func (h FormerHistory) Converted() bool {
	return len(h.Deploys)+len(h.Open)+len(h.Runs)+len(h.Risks) == 0
}

// StackCall is a client's request about a stack. Rights is nil unless the client is limited.
type StackCall[T any] struct {
	Stack  string
	Rights *ClientRights
	Client string `json:",omitempty"` // the name of a limited client
	// Who is the name of any client, as in Revision.Who.
	Who  string `json:",omitempty"`
	Body T
}

// HasStack reports whether rights are for all of a stack. If r is nil, they are.
func (r *ClientRights) HasStack(name string) bool {
	return r.Owns(map[string]string{LabelStack: name})
}
