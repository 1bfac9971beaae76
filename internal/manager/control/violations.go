package control

import "slices"

// violations are the errors in a spec, in the order in which users should see them.
type violations []error

// add adds an error. Nil is ignored.
func (vs *violations) add(err error) {
	if err != nil {
		*vs = append(*vs, err)
	}
}

// first returns the first error, or nil.
func (vs violations) first() error {
	if len(vs) == 0 {
		return nil
	}
	return vs[0]
}

// beyond returns the first error that the stored spec does not have as well. New versions of skep
// have more rules, but services that an earlier one has accepted must remain editable. Errors
// contain the wrong value, so another wrong value is another error.
func (vs violations) beyond(oldViolations violations) error {
	for _, err := range vs {
		same := func(old error) bool { return old.Error() == err.Error() }
		if !slices.ContainsFunc(oldViolations, same) {
			return err
		}
	}
	return nil
}
