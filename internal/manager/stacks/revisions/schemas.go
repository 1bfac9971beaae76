package revisions

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/cluster"
)

// Most runs of a hook such as "manage.py migrate" change nothing. So the leader reads the schemas of the stack's
// databases before a migration, and again if the revision serves worse. If they are the same, it is rolled back.

// readSchemas reads the schemas of servers, as plan.SchemaServers returns them. The first result goes to
// cluster.Order.Schemas, and the second to facts.schemas.
type readSchemas struct{ servers map[string]string }

func (readSchemas) isOperation() {}

// awaitsSchemas reports whether a migration must wait until the schemas are read.
func (s *step) awaitsSchemas() bool {
	r, order := s.r, s.r.Order
	if r.Phase != cluster.Migrating || order.Schemas != nil || order.Fallback == 0 {
		return false
	}

	if s.since.After(r.Entered(cluster.Migrating)) { // the former leader may have begun the migration
		order.Schemas = &cluster.Schemas{Err: "the leader has changed"}
		return false
	}

	p := s.plan()
	if p == nil {
		return true
	}

	servers, err := plan.SchemaServers(p)
	if err != nil {
		order.Schemas = &cluster.Schemas{Err: err.Error()}
		return false
	}

	s.do(readSchemas{servers})

	return true
}

// migrationEffect says what the migrations since the version to which a revision would return may have changed. It
// returns "" if they have changed nothing. If known is false, it has asked for the schemas.
func (s *step) migrationEffect() (effect string, known bool) {
	r, before := s.r, s.r.Order.Schemas

	earlier := s.ledger.History.Find(func(x *cluster.Revision) bool {
		return x.Number > r.Order.Fallback && x.Number < r.Number && x.MigrationBegan()
	})

	switch {
	case earlier.Number != 0:
		return fmt.Sprintf("revision %d has run a migration since the last version that served", earlier.Number), true
	case !r.Migrates:
		return "", true
	case before == nil:
		return unknownEffect + "the schemas were not read before it", true
	case before.Err != "":
		return unknownEffect + before.Err, true
	case s.schemas == nil:
		s.do(readSchemas{before.Servers})
		return "", false
	case s.schemas.Err != "":
		return unknownEffect + s.schemas.Err, true
	}

	for _, name := range slices.Sorted(maps.Keys(before.Sums)) {
		if s.schemas.Sums[name] != before.Sums[name] {
			return "the schema of " + name + " has changed", true
		}
	}

	return "", true
}

const unknownEffect = "it is not known what its migration has changed: "
