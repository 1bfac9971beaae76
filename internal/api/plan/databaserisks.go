package plan

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// databasePorts has the usual ports of database servers, by the last part of the names of their images.
var databasePorts = map[string]uint32{
	"postgres": 5432, "postgis": 5432, "pgvector": 5432, "timescaledb": 5432, "postgresql": 5432,
	"mysql": 3306, "mariadb": 3306, "redis": 6379, "valkey": 6379,
	"redis-stack": 6379, "redis-stack-server": 6379, "mongo": 27017, "mongodb": 27017, "memcached": 11211,
}

// checkDatabases adds the risks of the services that are, or will be, databases.
func (f *riskFinder) checkDatabases(have *State) {
	for _, s := range f.plan.Steps {
		if !s.WritesService() {
			continue
		}

		live := have.Service(s.Name)
		f.checkPublicPorts(s, live)
		if live != nil {
			f.checkMajorVersion(s, live, have)
			f.checkFirstStart(s, live, have)
		}
	}
}

// checkPublicPorts adds a risk if the port of a database becomes public. live may be nil.
func (f *riskFinder) checkPublicPorts(s Step, live *swarm.Service) {
	port, isDatabase := databasePorts[path.Base(repositoryOf(&s.Service.Spec))]
	if !isDatabase || !revision.IsPublic(&s.Service.Spec, port) || live != nil && revision.IsPublic(&live.Spec, port) {
		return
	}

	f.addRisk(cluster.DatabasePublic, s.Name, s.Name, fmt.Sprintf("its port %d would be open to everyone who can reach a node", port),
		"Remove the port, since other services need none to reach it, or publish it at 127.0.0.1")
}

// checkMajorVersion adds a risk if a database gets another major version that may not find its files. Images differ in
// their VOLUME, and PostgreSQL opens only the files of its own version.
func (f *riskFinder) checkMajorVersion(s Step, live *swarm.Service, have *State) {
	if u, _ := f.plan.upgradeIn(s); u.Active() {
		f.addRisk(cluster.DatabaseUpgrade, fmt.Sprintf("%s %d", s.Name, u.To), s.Name,
			fmt.Sprintf("it stops while its data is copied from PostgreSQL %d to %d, and a rollback does not undo that", u.From, u.To),
			fmt.Sprintf("The old files stay in %s/replaced/%d", dbpassword.PostgresVolume, u.From))
	}
	if have.dataVersion(&s.Service.Spec) != 0 { // it is upgraded or refused, if the versions differ
		return
	}

	from, to := majorVersion(&live.Spec), majorVersion(&s.Service.Spec)
	if from == to || f.plan.Older && !s.Shown().ImageChanges() {
		return
	}

	// Other services may mount the volume of a database too, for backups.
	isPostgres := hasPostgresImage(&live.Spec)
	databases := have.Databases(s.Name)
	for _, v := range have.Volumes {
		_, named := revision.MountOf(&live.Spec, v.Name)
		if slices.Contains(databases, v.Name) && !s.Service.Built && (!named || isPostgres) {
			f.addRisk(cluster.DataSwapped, v.Name, s.Name,
				fmt.Sprintf("its image changes from %s to %s, which may not find the data of %s in %s and start empty", from, to, v.Database, v.Name),
				"Keep the version, or load a dump into the new one")
		}
	}
}

// initialVariable is a setting that an official image reads only when it creates its database.
type initialVariable struct {
	names      []string // the first that is set counts
	fallback   string
	isPassword bool
}

var mysqlVariables = []initialVariable{
	{names: []string{"MARIADB_USER", "MYSQL_USER"}},
	{names: []string{"MARIADB_DATABASE", "MYSQL_DATABASE"}},
	{names: []string{"MARIADB_PASSWORD", "MYSQL_PASSWORD"}, isPassword: true},
	{names: []string{"MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD"}, isPassword: true},
}

// initialVariables has the keys of skepapi.NodeVolume.Database.
var initialVariables = map[string][]initialVariable{
	"PostgreSQL": {
		{names: []string{"POSTGRES_USER"}, fallback: "postgres"},
		{names: []string{"POSTGRES_DB", "POSTGRES_USER"}, fallback: "postgres"},
		{names: []string{"POSTGRES_PASSWORD"}, isPassword: true},
	},
	"MariaDB": mysqlVariables,
	"MySQL":   mysqlVariables,
	"MongoDB": {
		{names: []string{"MONGO_INITDB_ROOT_USERNAME"}},
		{names: []string{"MONGO_INITDB_ROOT_PASSWORD"}, isPassword: true},
	},
	"RabbitMQ": {
		{names: []string{"RABBITMQ_DEFAULT_USER"}, fallback: "guest"},
		{names: []string{"RABBITMQ_DEFAULT_VHOST"}, fallback: "/"},
		{names: []string{"RABBITMQ_DEFAULT_PASS"}, fallback: "guest", isPassword: true},
	},
}

// in returns the variable that gives the setting in a spec, and its value. If there is none, name is "". The value of
// NAME_FILE is the name of the secret in that file, which changes with its content.
func (v initialVariable) in(spec *swarm.ServiceSpec) (name, value string) {
	for _, name := range v.names {
		if value, _ := dbpassword.Lookup(envOf(spec), name); value != "" {
			return name, value
		}

		file, _ := dbpassword.Lookup(envOf(spec), name+"_FILE")
		if file == "" {
			continue
		}
		for _, ref := range spec.TaskTemplate.ContainerSpec.Secrets {
			if ref.File != nil && (ref.File.Name == file || path.Join("/run/secrets", ref.File.Name) == file) {
				return name + "_FILE", ref.SecretName
			}
		}

		return name + "_FILE", file
	}

	return "", v.fallback
}

// checkFirstStart adds a risk for each changed variable that a database with data would ignore.
func (f *riskFinder) checkFirstStart(s Step, live *swarm.Service, have *State) {
	if !have.IsDatabase(s.Service) {
		return
	}

	databases, followed := have.Databases(s.Name), followedPasswords(&s.Service.Spec)
	for _, v := range have.Volumes {
		if !slices.Contains(databases, v.Name) {
			continue
		}

		for _, variable := range initialVariables[v.Database] {
			_, from := variable.in(&live.Spec)
			name, to := variable.in(&s.Service.Spec)
			if name == "" || from == to || slices.Contains(followed, name) {
				continue
			}

			f.addRisk(cluster.DatabaseLocked, s.Name+" "+name, s.Name,
				fmt.Sprintf("%s changes, but %s reads it only at its first start, so applications with the new value would be locked out", name, v.Database),
				firstStartRemedy(s, variable, name))
		}
	}
}

// LockedByCopy returns a risk for each setting in the files of a database that differs from the spec which gets these
// files. secret returns the content of a secret.
func LockedByCopy(database string, source, target *swarm.ServiceSpec, secret func(name string) string) (risks []cluster.Risk) {
	setting := func(variable initialVariable, spec *swarm.ServiceSpec) (name, value string) {
		if name, value = variable.in(spec); strings.HasSuffix(name, "_FILE") {
			value = cmp.Or(strings.TrimSpace(secret(value)), value)
		}
		return name, value
	}

	for _, variable := range initialVariables[database] {
		_, from := setting(variable, source)
		name, to := setting(variable, target)
		if name == "" || from == to || slices.Contains(followedPasswords(target), name) {
			continue
		}

		remedy := "Give both stacks the same value"
		labelled := withLabel(&compose.Service{Spec: *target}, labels.SetPassword, "true")
		if slices.Contains(followedPasswords(&labelled.Spec), name) {
			remedy = "Before the copy, give " + target.Name + " the label " + labels.SetPassword + "=true. After it, restart that service too"
		}

		risks = append(risks, cluster.Risk{
			Code: cluster.DatabaseLocked, Subject: target.Name + " " + name, Service: target.Name, Remedy: remedy,
			Text: fmt.Sprintf("the copied data has the %s of %s, so the clients of %s would be locked out", name, source.Name, target.Name),
		})
	}

	return risks
}

// firstStartRemedy says how to change the variable with a name in the database of a step.
func firstStartRemedy(s Step, variable initialVariable, name string) string {
	if !variable.isPassword {
		return "Keep the former name, or accept this once the database has the new one"
	}

	remedy := "Change the password in the database first, and then accept this"
	labelled := withLabel(s.Service, labels.SetPassword, "true")
	if slices.Contains(followedPasswords(&labelled.Spec), name) {
		remedy += ", or give the service the label " + labels.SetPassword + "=true"
	}

	return remedy
}

// majorVersion returns the image of a spec with only the first number of its tag, as in "postgres:17".
func majorVersion(spec *swarm.ServiceSpec) string {
	repository := repositoryOf(spec)
	name, _, _ := strings.Cut(spec.TaskTemplate.ContainerSpec.Image, "@")
	_, tag, _ := strings.Cut(path.Base(name), ":")

	if end := strings.IndexAny(tag, ".-"); end > 0 {
		tag = tag[:end]
	}

	return path.Base(repository) + ":" + cmp.Or(tag, "latest")
}

// repositoryOf returns the name of a spec's image without its tag and digest.
func repositoryOf(spec *swarm.ServiceSpec) string {
	named, err := reference.ParseNormalizedNamed(spec.TaskTemplate.ContainerSpec.Image)
	if err != nil {
		return ""
	}

	return reference.FamiliarName(named)
}

// NoRestorePoint returns the risk of a migration before which a service cannot be backed up.
func NoRestorePoint(service, reason, remedy string) cluster.Risk {
	return cluster.Risk{
		Code: cluster.DataNotBackedUp, Subject: service, Service: service, Remedy: remedy,
		Text: "service " + service + " gets no backup before the migration: " + reason,
	}
}
