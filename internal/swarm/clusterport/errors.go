package clusterport

import (
	"context"
	"errors"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/errs"
)

// Failed is the encoded form of an error: its kind and its exact text.
type Failed struct {
	Kind string
	Text string
}

// kinds has the names of the error kinds in messages.
var kinds = []struct {
	name string
	err  error
	code codes.Code
}{
	{"stale", errs.ErrStale, codes.Aborted},
	{"not-leader", errs.ErrNotLeader, codes.Unavailable},
	{"not-found", errdefs.ErrNotFound, codes.NotFound},
	{"invalid", errdefs.ErrInvalidArgument, codes.InvalidArgument},
	{"exists", errdefs.ErrAlreadyExists, codes.AlreadyExists},
	{"precondition", errdefs.ErrFailedPrecondition, codes.FailedPrecondition},
	{"conflict", errdefs.ErrConflict, codes.Aborted},
	{"denied", errdefs.ErrPermissionDenied, codes.PermissionDenied},
	{"unauthenticated", errdefs.ErrUnauthenticated, codes.Unauthenticated},
	{"not-implemented", errdefs.ErrNotImplemented, codes.Unimplemented},
	{"exhausted", errdefs.ErrResourceExhausted, codes.ResourceExhausted},
	{"unavailable", errdefs.ErrUnavailable, codes.Unavailable},
	{"canceled", context.Canceled, codes.Canceled},
	{"deadline", context.DeadlineExceeded, codes.DeadlineExceeded},
	{"internal", errdefs.ErrInternal, codes.Internal},
}

// ToWire encodes an error. It returns nil for nil.
func ToWire(err error) *Failed {
	if err == nil {
		return nil
	}
	for _, k := range kinds {
		if errors.Is(err, k.err) {
			return &Failed{Kind: k.name, Text: err.Error()}
		}
	}
	return &Failed{Text: err.Error()}
}

// FromWire decodes an error. The result has the same kind and text.
func FromWire(f *Failed) error {
	if f == nil {
		return nil
	}
	for _, k := range kinds {
		if k.name == f.Kind {
			return &RemoteError{Text: f.Text, Kind: k.err}
		}
	}
	return errors.New(f.Text)
}

// RemoteError is an error from another node.
type RemoteError struct {
	Text string
	Kind error
}

func (e *RemoteError) Error() string { return e.Text }
func (e *RemoteError) Unwrap() error { return e.Kind }

// grpcError returns err with the gRPC code of its kind.
func grpcError(err error) error {
	if err == nil {
		return nil
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	for _, k := range kinds {
		if errors.Is(err, k.err) {
			return status.Error(k.code, err.Error())
		}
	}
	return status.Error(codes.Unknown, err.Error())
}

// FromGRPC returns the original kind and text of a gRPC error.
func FromGRPC(err error) error {
	if err == nil {
		return nil
	}
	st, ok := status.FromError(err)
	if !ok {
		return err
	}
	for _, k := range kinds {
		// ErrStale and ErrNotLeader share their codes with more general kinds, which are returned instead.
		if k.code == st.Code() && k.err != errs.ErrStale && k.err != errs.ErrNotLeader {
			return &RemoteError{Text: st.Message(), Kind: k.err}
		}
	}
	return errors.New(st.Message())
}
