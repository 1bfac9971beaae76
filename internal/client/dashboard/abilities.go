package dashboard

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// abilities says what a client may use. They only decide what the page offers and requests: the API enforces rights.
type abilities struct {
	Logs, Change           bool // for its own objects
	ReadSwarm, ChangeSwarm bool // for what belongs to no stack
	Administer             bool
	// Stacks are the only ones that it can deploy. If Stacks is empty, no name is ruled out.
	Stacks []string
}

// can returns the abilities of the client. If the daemon does not report the client's rights, it returns all abilities.
func (s *source) can(ctx context.Context) abilities {
	all := cluster.ClientRights{Role: cluster.RoleAdmin}
	rights, err := cached(ctx, s, "rights", func(ctx context.Context) (r cluster.ClientRights, err error) {
		err = s.get(ctx, "/skep/access/self", nil, &r)
		return r, err
	})
	if err != nil {
		rights = all
	}
	wholeSwarm, canChange := !rights.Scoped(), rights.Role.Includes(cluster.RoleOperate)
	if len(rights.Labels) > 0 {
		rights.Stacks = nil
	}
	return abilities{
		Stacks: rights.Stacks,
		Logs:   rights.Role.Includes(cluster.RoleLogs), Change: canChange,
		ReadSwarm: wholeSwarm, ChangeSwarm: wholeSwarm && canChange, Administer: wholeSwarm && rights.Role == cluster.RoleAdmin,
	}
}

// Missing returns the words by which style.css hides links and buttons.
func (a abilities) Missing() string {
	var words []string
	for i, has := range []bool{a.Logs, a.Change, a.ChangeSwarm, a.Administer} {
		if !has {
			words = append(words, []string{"logs", "change", "change-swarm", "administer"}[i])
		}
	}
	return strings.Join(words, " ")
}

// require returns an error if Missing has a word.
func (a abilities) require(word string) error {
	if slices.Contains(strings.Fields(a.Missing()), word) {
		return errs.Deniedf("your role does not allow this")
	}
	return nil
}
