package cluster

import (
	"regexp"

	"github.com/skep-dev/skep/internal/errs"
)

var stackName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9_.-]{0,60}[a-zA-Z0-9])?$`)

// ValidStackName reports whether a stack with a name can have a record.
func ValidStackName(name string) bool { return stackName.MatchString(name) }

// CheckClient returns an error if a client may not change a setting of the stack. Without a seal, the setting would
// take effect with an admin's rights.
func (s *Stack) CheckClient(rights *ClientRights, action string) error {
	if !rights.HasStack(s.Name) {
		return errs.Deniedf("the stack %s is outside of your part of the swarm", s.Name)
	}
	if rights != nil && s.Seal == nil {
		return errs.Deniedf("the stack %s is not sealed, so only an admin can %s. "+
			"An admin can seal it: skep stack seal %[1]s", s.Name, action)
	}

	return nil
}

// ErrRemoving returns the error for a change of the stack while it is being removed.
func (s *Stack) ErrRemoving() error {
	return errs.Conflictf("the stack %s is being removed with its volumes: "+
		"wait for that, or choose another name", s.Name)
}
