// Package grants stores who may use the API of the managers on the network, how that API is served, and the audit
// log of what clients did. Package access enforces the rights.
package grants

import "github.com/skep-dev/skep/internal/manager/state/calls"

// API implements the calls about access on one manager. An exported method asks the leader if necessary, and an
// unexported one does the work there. All are safe for concurrent use.
type API struct{ calls *calls.Table }

// New adds the calls about access to the table of a manager.
func New(t *calls.Table) *API { return calls.Add(t, register) }

func register(t *calls.Table) *API {
	a := &API{t}
	calls.Register(t, "grants", calls.Reads, a.list)
	calls.Register(t, "grant.put", calls.Writes, a.put)
	calls.Register(t, "grant.update", calls.Writes, a.update)
	calls.Register(t, "grant.remove", calls.Writes, a.remove)
	calls.Register(t, "grant.password", calls.Writes, a.setPassword)
	calls.Register(t, "account.sign-out", calls.Writes, a.signOut)
	calls.Register(t, "account.code", calls.Writes, a.useCode)
	calls.Register(t, "account.recover", calls.Writes, a.removeSecondFactor)
	calls.Register(t, "oidc.set", calls.Writes, a.setOIDC)
	calls.Register(t, "oidc.update", calls.Writes, a.updateOIDC)
	calls.Register(t, "remote", calls.Reads, a.remote)
	calls.Register(t, "remote.set", calls.Writes, a.setRemote)
	calls.Register(t, "audit", calls.Reads, a.listAudit)
	calls.Register(t, "audit.add", calls.Writes, a.addAudit)
	return a
}

// none is an empty request or answer.
type none struct{}

// refReq names a grant by its name or id.
type refReq struct{ Ref string }
