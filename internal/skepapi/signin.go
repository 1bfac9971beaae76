package skepapi

import "github.com/containerd/errdefs"

// CodeRequired is the error of a sign-in whose password is right, and which needs a code of the second factor.
type CodeRequired struct {
	// Proof stands for the password when the browser sends the code.
	Proof string
	// Secret and URL are set while a second factor is being set up. URL is for the QR code, and contains Secret.
	Secret, URL string
	// Cause is why the last code was refused. It is nil if none was sent yet.
	Cause error
}

func (e *CodeRequired) Error() string {
	if e.Cause != nil {
		return e.Cause.Error()
	}

	return "the password is right, and a code is asked for"
}

// Unwrap returns the kind of the error.
func (e *CodeRequired) Unwrap() error {
	if e.Cause != nil {
		return e.Cause
	}

	return errdefs.ErrUnauthenticated
}
