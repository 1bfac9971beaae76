// Package errs creates errors of a kind. The kinds are those of containerd's errdefs, which httpapi maps
// to status codes of the Engine API. The text is not prefixed, because clients of Docker parse it.
package errs

import (
	"errors"
	"fmt"

	"github.com/containerd/errdefs"
)

// NotFoundf makes an error of the kind errdefs.ErrNotFound (404).
func NotFoundf(format string, args ...any) error {
	return errdefs.ErrNotFound.WithMessage(fmt.Sprintf(format, args...))
}

// Invalidf makes an error of the kind errdefs.ErrInvalidArgument (400).
func Invalidf(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

// Conflictf makes an error of the kind errdefs.ErrConflict (409).
func Conflictf(format string, args ...any) error {
	return errdefs.ErrConflict.WithMessage(fmt.Sprintf(format, args...))
}

// Unavailablef makes an error of the kind errdefs.ErrUnavailable (503).
func Unavailablef(format string, args ...any) error {
	return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf(format, args...))
}

// NotImplementedf makes an error of the kind errdefs.ErrNotImplemented (501).
func NotImplementedf(format string, args ...any) error {
	return errdefs.ErrNotImplemented.WithMessage(fmt.Sprintf(format, args...))
}

// Deniedf makes an error of the kind errdefs.ErrPermissionDenied (403).
func Deniedf(format string, args ...any) error {
	return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(format, args...))
}

// ErrNotLeader is returned by a write that reached a manager which is not the leader. The caller finds the
// leader and retries.
var ErrNotLeader = errors.New("this manager is not the leader")

// ErrDemoted is returned by a call on a node that has just stopped being a manager.
var ErrDemoted = Unavailablef("This node is not a swarm manager any more. Please run this command on a manager node or promote the current node to a manager.")

// ErrStale is returned by a write whose object has changed since it was read.
var ErrStale = errors.New("update out of sequence")
