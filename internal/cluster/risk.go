package cluster

import "slices"

// Risk is something that a revision would take away. Code and Subject identify it.
type Risk struct {
	Code    RiskCode
	Subject string // VOLUME:PATH, or the name of an anonymous volume, a host, a service, a port or a variable
	Service string `json:",omitempty"`
	Text    string
	Remedy  string `json:",omitempty"`
}

// RiskCode is the kind of a Risk.
type RiskCode string

// The codes.
const (
	DataSwapped      RiskCode = "data-swapped" // for an empty volume
	DataUnmounted    RiskCode = "data-unmounted"
	DataOfOther      RiskCode = "data-of-other"    // of another stack or project
	DataReplaced     RiskCode = "data-replaced"    // by a copy
	DataNotCleaned   RiskCode = "data-not-cleaned" // a copy has the personal data of its source
	DataNotBackedUp  RiskCode = "data-not-backed-up"
	DataInContainer  RiskCode = "data-in-container" // a database in the layer of a container that is replaced
	DatabasePublic   RiskCode = "database-public"
	DatabaseLocked   RiskCode = "database-locked"  // a variable changes that is read only at the first start
	DatabaseUpgrade  RiskCode = "database-upgrade" // it stops until its data is in another major version
	HostNameRemoved  RiskCode = "host-name-removed"
	LoginRemoved     RiskCode = "login-removed" // also a password or a forward auth
	AllowListRemoved RiskCode = "allow-list-removed"
	BackupsRemoved   RiskCode = "backups-removed"
	VariableBlank    RiskCode = "variable-blank"
	VariableEmptied  RiskCode = "variable-emptied" // a service had a value for it
)

// RiskCodes returns all codes.
func RiskCodes() []RiskCode {
	return []RiskCode{
		DataSwapped, DataUnmounted, DataOfOther, DataReplaced, DataNotCleaned, DataNotBackedUp, DataInContainer,
		DatabasePublic, DatabaseLocked, DatabaseUpgrade, HostNameRemoved, LoginRemoved, AllowListRemoved,
		BackupsRemoved, VariableBlank, VariableEmptied,
	}
}

// Stops reports whether a revision with a cause must not go on until the risk is accepted, even if nobody can be asked.
// A rollback is a remedy, so only a deleted database and an opened site stop it: no later deploy can undo those.
func (r Risk) Stops(cause Cause) bool {
	if cause == ByRollback {
		return r.Code == DataInContainer || r.Code == LoginRemoved || r.Code == AllowListRemoved
	}

	return r.Code != HostNameRemoved && r.Code != VariableBlank
}

// OfVariable reports whether a stored value would remove the risk.
func (r Risk) OfVariable() bool { return r.Code == VariableBlank || r.Code == VariableEmptied }

// Is reports whether r and other are the same risk, whatever their texts say, so that accepting one accepts the other.
func (r Risk) Is(other Risk) bool { return r.Code == other.Code && r.Subject == other.Subject }

func (r Risk) String() string {
	if r.Remedy == "" {
		return r.Text
	}

	return r.Text + ". " + r.Remedy
}

// OpenRisks returns the risks that are not among the accepted ones.
func OpenRisks(all, accepted []Risk) []Risk {
	return slices.DeleteFunc(slices.Clone(all), func(r Risk) bool { return slices.ContainsFunc(accepted, r.Is) })
}
