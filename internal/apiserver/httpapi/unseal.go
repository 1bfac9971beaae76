package httpapi

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/internal/skepapi"
)

// unsealStack removes the seal of a stack, and adds this host's sockets to the confined clients in the answer. sockets
// may be nil.
func unsealStack(ctx context.Context, stacks Stacks, sockets Sockets, stack string) (skepapi.SealStatus, error) {
	if sockets == nil {
		return stacks.Unseal(ctx, stack)
	}

	if err := sockets.Confine(); err != nil { // the seal may be only a moment old
		return skepapi.SealStatus{}, err
	}

	st, err := stacks.Unseal(ctx, stack)
	for _, x := range sockets.List() {
		if x.Confined && slices.Contains(x.Stacks, stack) {
			st.Confined = append(st.Confined, x.Path)
		}
	}

	return st, err
}
