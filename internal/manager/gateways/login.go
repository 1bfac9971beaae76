package gateways

import "github.com/skep-dev/skep/internal/manager/calls"

func (a *API) registerLogin(*calls.Table) {}
