package grants

import (
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/skepapi"
)

// Names of the clients that have no grant. No grant or socket can have them.
const (
	anonymous = "(anonymous)"
	allRights = "(all rights)"
)

// Limits of a client's failed requests in a full log.
const (
	maxFailures = 1000
	// In the order in which a client's records are kept, every failureEvery-th one is a failure, up to
	// reservedFailures. Further failures come after all of its successful requests.
	reservedFailures = 100
	failureEvery     = 10
)

// ClientOf returns the client to whose share of the audit log a record belongs, and the user within that share.
// What a sender can choose, such as its address or its name at the OpenID provider, decides only the user.
func ClientOf(r *skepapi.Audited) (client, user string) {
	switch at := strings.LastIndex(r.Client, " ("); {
	case isNote(r):
		return r.Client, ""
	case r.Client == "" && (r.Status == http.StatusUnauthorized || IsSignIn(r)):
		return anonymous, SourceOf(r)
	case r.Client == "":
		return allRights, SourceOf(r)
	case at >= 0 && strings.HasSuffix(r.Client, ")"): // "USER (GRANT, GRANT)"
		return r.Client[at+2 : len(r.Client)-1], r.Client[:at]
	}
	return r.Client, ""
}

// SourceOf returns the local user of a record, its IPv4 address, or its IPv6 subnet.
func SourceOf(r *skepapi.Audited) string {
	if strings.HasPrefix(r.From, "uid ") {
		return r.From
	}
	from, err := netip.ParseAddrPort(r.From)
	addr := from.Addr()
	if err != nil {
		if addr, err = netip.ParseAddr(r.From); err != nil {
			return r.From
		}
	}
	addr = addr.Unmap()
	subnet, _ := addr.Prefix(min(addr.BitLen(), 64))
	return subnet.String()
}

// IsSignIn reports whether a record is of an attempt to sign in to the dashboard.
func IsSignIn(r *skepapi.Audited) bool { return strings.HasPrefix(r.Path, "/ui/") }

// ActionOf returns what a request does, without the name of its object: "POST containers start".
func ActionOf(r *skepapi.Audited) string {
	kind, _, _ := strings.Cut(strings.TrimPrefix(r.Path, "/"), "/")
	if r.Method == http.MethodPost {
		return r.Method + " " + kind + " " + path.Base(r.Path)
	}
	return r.Method + " " + kind
}

// isNote reports whether Notes has made a record.
func isNote(r *skepapi.Audited) bool { return r.Status == 0 && r.Omitted > 0 }

// Surplus reports for each record whether it must be dropped so that at most keep remain. The records are sorted
// with the oldest first. All notes are surplus, since Notes replaces them.
//
// Clients take turns to keep their newest record. So each of n clients keeps keep/n records whatever the others
// do, and what one does not need goes to the others. The users of a client and the actions of a user do the same.
func Surplus(records []skepapi.Audited, keep int) []bool {
	drop := make([]bool, len(records))
	var all []*ranked
	for i := range slices.Backward(records) {
		drop[i] = true
		if !isNote(&records[i]) {
			r := &ranked{index: i, action: ActionOf(&records[i]), failed: records[i].Status >= http.StatusBadRequest}
			r.client, r.user = ClientOf(&records[i])
			all = append(all, r)
		}
	}
	all = takeTurns(all, func(r *ranked) string { return r.client }, rankClient)
	for _, r := range all[:min(len(all), keep)] {
		drop[r.index] = false
	}
	return drop
}

// Split divides records by the result of Surplus.
func Split(records []skepapi.Audited, surplus []bool) (remain, dropped []skepapi.Audited) {
	for i, r := range records {
		if surplus[i] {
			dropped = append(dropped, r)
		} else {
			remain = append(remain, r)
		}
	}
	return remain, dropped
}

// ranked is a record in a list that begins with those that are kept longest.
type ranked struct {
	index                int
	client, user, action string
	failed               bool
}

// takeTurns groups records by a key and orders each group with rank, if that is not nil. It returns the first record
// of each group, then the second of each, and so on.
func takeTurns(all []*ranked, key func(*ranked) string, rank func([]*ranked) []*ranked) []*ranked {
	var groups [][]*ranked
	index := map[string]int{}
	for _, r := range all {
		i, found := index[key(r)]
		if !found {
			i, groups = len(groups), append(groups, nil)
			index[key(r)] = i
		}
		groups[i] = append(groups[i], r)
	}
	var turns [][]*ranked
	for _, group := range groups {
		if rank != nil {
			group = rank(group)
		}
		for i, r := range group {
			if i == len(turns) {
				turns = append(turns, nil)
			}
			turns[i] = append(turns[i], r)
		}
	}
	return slices.Concat(turns...)
}

// rankClient orders the records of a client, and omits its failures beyond maxFailures.
func rankClient(all []*ranked) (out []*ranked) {
	var successes, failures []*ranked
	for _, r := range all {
		if r.failed {
			failures = append(failures, r)
		} else {
			successes = append(successes, r)
		}
	}
	successes, failures = rankUsers(successes), rankUsers(failures)
	failures = failures[:min(len(failures), maxFailures)]
	for range min(len(failures), reservedFailures) {
		n := min(len(successes), failureEvery-1)
		out = append(append(out, successes[:n]...), failures[0])
		successes, failures = successes[n:], failures[1:]
	}
	return slices.Concat(out, successes, failures)
}

// rankUsers orders records so that users take turns, and so do the actions of each user.
func rankUsers(all []*ranked) []*ranked {
	return takeTurns(all, func(r *ranked) string { return r.user }, func(ofUser []*ranked) []*ranked {
		return takeTurns(ofUser, func(r *ranked) string { return r.action }, nil)
	})
}

// Notes returns a record for each client that says how many of its requests were dropped from a full log. It
// includes the numbers of dropped notes.
func Notes(dropped []skepapi.Audited) (notes []skepapi.Audited) {
	byClient := map[string]skepapi.Audited{}
	for i, r := range dropped {
		client, _ := ClientOf(&dropped[i])
		note := byClient[client]
		note.Client, note.Omitted = client, note.Omitted+max(r.Omitted, 1)
		if r.Time.After(note.Time) {
			note.Time = r.Time
		}
		byClient[client] = note
	}
	for _, client := range slices.Sorted(maps.Keys(byClient)) {
		note := byClient[client]
		note.Error = fmt.Sprintf("the log is full: %d requests of this client up to this time were dropped", note.Omitted)
		notes = append(notes, note)
	}
	return notes
}
