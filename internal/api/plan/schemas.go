package plan

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/specs/dbpassword"
)

// SchemaServers returns the kinds of the stack's database servers that have a schema, by their services. It returns an
// error unless their schemas would show each migration of a plan.
func SchemaServers(p *Plan) (map[string]string, error) {
	servers := map[string]string{}
	for _, v := range p.have.Volumes {
		if v.Database == "" || v.Database == "Redis" || v.Database == "RabbitMQ" { // these have no schema
			continue
		}

		for _, s := range p.have.Services {
			if slices.Contains(p.have.Databases(s.Spec.Name), v.Name) && !isJob(&s.Spec) {
				servers[s.Spec.Name] = v.Database
			}
		}
	}

	names := slices.Sorted(maps.Keys(servers))
	for _, name := range names {
		if dbpassword.SchemaCommand(servers[name]) == nil {
			return nil, fmt.Errorf("skep cannot read the schema of %s", servers[name])
		}
	}

	for _, s := range p.Steps {
		if !p.migratesIn(s) {
			continue
		}
		if p.have.IsDatabase(s.Service) {
			return nil, fmt.Errorf("the database %s itself has changed", s.Name)
		}

		// It may use a database elsewhere, or a file.
		if !slices.ContainsFunc(names, func(name string) bool { return p.reaches(&s.Service.Spec, name) }) {
			return nil, fmt.Errorf("service %s uses no PostgreSQL, MariaDB or MySQL of the stack", s.Name)
		}
	}

	return servers, nil
}
