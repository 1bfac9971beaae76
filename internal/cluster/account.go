package cluster

import (
	"slices"
	"time"
)

// ProviderAccount is the ID of the Account of all users who sign in to services through the OpenID provider.
const ProviderAccount = "oidc"

// Account is what signing in and out stores about a grant. It is apart from the grant, whose writes end its sessions.
// No answer of the API contains it.
type Account struct {
	ID string // of the grant, or ProviderAccount
	Meta

	// Secret is the key of the second factor in base32 (RFC 6238). If it is empty, the password alone signs in.
	Secret string `json:",omitempty"`
	// LastStep is the time step of the last code that was accepted. Only codes of later steps are valid.
	LastStep uint64 `json:",omitempty"`
	// Generation counts the changes of Secret. Sessions are signed with it, so each change ends them.
	Generation uint64 `json:",omitempty"`

	// SignedOut has the sessions that were ended before their time, in the order in which they expire.
	SignedOut []Session `json:",omitempty"`
	// EndedUntil stands for the sessions for which SignedOut had no room: all that expire up to then have ended.
	EndedUntil time.Time `json:",omitzero"`
}

// Session identifies the session of a browser, which is a signed cookie.
type Session struct {
	ID    string
	Until time.Time
}

// maxSignedOut bounds Account.SignedOut.
const maxSignedOut = 256

// HasSecondFactor reports whether the password needs a code to sign in.
func (a Account) HasSecondFactor() bool { return a.Secret != "" }

// SetSecret replaces the second factor, or removes it if secret is empty. usedStep is that of the confirming code.
func (a *Account) SetSecret(secret string, usedStep uint64) {
	a.Secret, a.LastStep = secret, usedStep
	a.Generation++
}

// HasEnded reports whether a session was signed out.
func (a Account) HasEnded(s Session) bool {
	same := func(ended Session) bool { return ended.ID == s.ID && ended.Until.Equal(s.Until) }
	return !s.Until.After(a.EndedUntil) || slices.ContainsFunc(a.SignedOut, same)
}

// End adds a session to SignedOut, and drops those that have expired.
func (a *Account) End(s Session, now time.Time) {
	const clockSkew = time.Hour // by which another manager may be late
	all := append(slices.Clone(a.SignedOut), s)
	all = slices.DeleteFunc(all, func(s Session) bool { return s.Until.Add(clockSkew).Before(now) })
	slices.SortStableFunc(all, func(x, y Session) int { return x.Until.Compare(y.Until) })

	if len(all) > maxSignedOut {
		a.EndedUntil = all[0].Until
		all = all[1:]
	}
	a.SignedOut = all
}
