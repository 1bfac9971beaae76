package gateways

import (
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/calls"
	"github.com/skep-dev/skep/internal/manager/store"
)

func (a *API) registerBackends(*calls.Table) {}

// backendProblems returns why gateways cannot send requests to the tasks of a service.
func (a *API) backendProblems(store.View, *cluster.Service) []string { return nil }

// outages holds what the gateways have reported.
type outages struct{}
