package store

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Accounts is the row of what signing in and out stores about grants.
var Accounts = &Noun[cluster.Account]{
	Kind: KindAccount, Name: "account", Taken: "account %s already exists",
	Head:      func(o *cluster.Account) Head { return Head{ID: o.ID, Meta: &o.Meta} },
	Summarize: func(_ *cluster.Account, t *Summary) { t.Gone = true }, // no events: the audit log has the changes
}

// AccountOf returns a copy of an account. If none is stored, it has only the id, and its version is 0.
func AccountOf(v View, id string) cluster.Account {
	if a := Accounts.Get(v, id); a != nil {
		return *a
	}

	return cluster.Account{ID: id}
}

// PutAccount returns the change that stores a result of AccountOf.
func PutAccount(a *cluster.Account) Change {
	if a.Version == 0 {
		return Accounts.Create(a)
	}

	return Accounts.Update(a)
}

// AccountToEdit is AccountOf, with an error if the grant is gone.
func AccountToEdit(v View, id string) (cluster.Account, error) {
	if id != cluster.ProviderAccount && Grants.Get(v, id) == nil {
		return cluster.Account{}, errs.NotFoundf("access %s not found", id)
	}

	return AccountOf(v, id), nil
}

// EndSession returns the changes that sign out a session of an account.
func EndSession(v View, id string, s cluster.Session, now time.Time) ([]Change, error) {
	account, err := AccountToEdit(v, id)
	if err != nil {
		return nil, err
	}

	if !account.HasEnded(s) {
		account.End(s, now)
	}

	return []Change{PutAccount(&account)}, nil
}
