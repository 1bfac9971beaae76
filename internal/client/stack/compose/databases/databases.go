// Package databases adds a database to the text of a Compose file. It only inserts lines, so comments and layout stay.
package databases

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// database is a service with an official image. Its paths and variables are those of that image's documentation.
type database struct {
	name     string // of the service and the image
	password string // the generated variable
	variable string // for the application
	url      string
	service  string // its fields
	role     string // the fields of its config NAME-role, or "" if it has none
}

var all = []database{
	{"postgres", "POSTGRES_PASSWORD", "DATABASE_URL", "postgresql://app:${POSTGRES_PASSWORD}@postgres:5432/app", `
image: postgres:18
environment:
  POSTGRES_DB: app
  POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?}
  PGUSER: app
configs:
  - {source: postgres-role, target: /docker-entrypoint-initdb.d/0-role.sql}
shm_size: 1gb
volumes:
  - postgres-data:/var/lib/postgresql
healthcheck:
  test: [CMD, pg_isready, --host=127.0.0.1, --username=app]` + commonFields + setPassword, postgresRole},
	{"mariadb", "MARIADB_PASSWORD", "DATABASE_URL", "mysql://app:${MARIADB_PASSWORD}@mariadb:3306/app", `
image: mariadb:11.8
environment:
  MARIADB_DATABASE: app
  MARIADB_USER: app
  MARIADB_PASSWORD: ${MARIADB_PASSWORD:?}
  MARIADB_ROOT_PASSWORD: ${MARIADB_PASSWORD:?}
  MARIADB_ROOT_HOST: localhost
  MARIADB_AUTO_UPGRADE: "1"
volumes:
  - mariadb-data:/var/lib/mysql
healthcheck:
  test: [CMD, healthcheck.sh, --connect, --innodb_initialized]` + commonFields + setPassword, ""},
	{"redis", "REDIS_PASSWORD", "REDIS_URL", "redis://default:${REDIS_PASSWORD}@redis:6379", `
image: redis:8
command:
  - sh
  - -e
  - -c
  - |
    ` + redisScript + `
  - redis-server
environment:
  REDISCLI_AUTH: ${REDIS_PASSWORD:?}
volumes:
  - redis-data:/data
healthcheck:
  test: redis-cli ping | grep -q PONG` + commonFields, ""},
}

// postgresRole runs at the first start. It keeps the application from being the superuser, who can run programs. The
// superuser keeps no password, so that it can connect only from its own container.
const postgresRole = `
content: |
  \getenv password POSTGRES_PASSWORD
  SET log_statement = none;
  CREATE ROLE app LOGIN CREATEDB PASSWORD :'password';
  ALTER DATABASE app OWNER TO app;
  ALTER ROLE postgres PASSWORD NULL;`

// A database writes what it has in memory before it stops, which may take minutes.
const commonFields = `
stop_grace_period: 5m
restart: unless-stopped
deploy:
  labels:
    skep.backup: "0 3 * * *"`

const setPassword = `
    ` + labels.SetPassword + `: "true"`

// redisScript is the text of a block scalar, in which Compose replaces no variables.
var redisScript = strings.NewReplacer("$", "$$", "\n", "\n    ").Replace(strings.TrimSpace(dbpassword.RedisScript))

// Names returns the databases that Add knows.
func Names() (names []string) {
	for _, d := range all {
		names = append(names, d.name)
	}
	return names
}

// Connection returns the variable and the URL by which applications reach a service that Add or AddAlone has written. The
// image may have any tag, or be a variant such as pgvector/pgvector.
func Connection(service, image string) (variable, url string, ok bool) {
	at := slices.Index(Names(), service)
	if at < 0 || image == "" {
		return "", "", false
	}

	return all[at].variable, all[at].url, true
}

// AddAlone returns a Compose file with a database, its volume and its password, and changes no other service. text may
// be empty, or have only comments.
func AddAlone(text []byte, name string) ([]byte, error) {
	d, err := named(name)
	if err != nil {
		return nil, err
	}

	f := newFile(text)
	if errors.Is(f.err, errEmpty) {
		f.lines = append(slices.DeleteFunc(f.lines, func(line string) bool { return line == "" }), "services:")
		f.err = nil
		f.parse()
	}

	_, err = d.insert(f)

	return f.bytes(), err
}

// named returns the database with a name.
func named(name string) (database, error) {
	at := slices.Index(Names(), name)
	if at < 0 {
		return database{}, errs.Invalidf("unknown database %.64q: choose one of %s", name, strings.Join(Names(), ", "))
	}

	return all[at], nil
}

// insert adds the service, its volume and its password to a file. It returns the result of applications.
func (d database) insert(f *file) (apps []string, err error) {
	if f.err != nil {
		return nil, f.err
	}
	if apps, err = d.applications(f); err != nil {
		return nil, err
	}

	fields := d.service
	clients := apps
	if apps == nil { // any service may need it
		clients = namesIn(f.at("services"))
	}
	if networks := networksOf(f, clients); !slices.Equal(networks, []string{"default"}) && networks != nil {
		fields += "\nnetworks: [" + strings.Join(networks, ", ") + "]"
	}

	f.put([]string{"services"}, d.name, fields)
	f.put([]string{"volumes"}, d.name+"-data", "{}")
	if d.role != "" {
		f.put([]string{"configs"}, d.name+"-role", d.role)
	}
	if !slices.Contains(namesIn(f.at("x-skep", "generate")), d.password) {
		f.add([]string{"x-skep", "generate"}, d.password)
	}

	return apps, f.err
}

// Add returns a Compose file with a database, and sentences that say which services get its URL.
func Add(text []byte, name string) (_ []byte, notes []string, err error) {
	d, err := named(name)
	if err != nil {
		return nil, nil, err
	}

	f := newFile(text)
	apps, err := d.insert(f)
	if err != nil {
		return nil, nil, err
	}

	line := d.variable + ": " + d.url
	var served []string
	for _, app := range apps {
		if slices.Contains(namesIn(newFile(text).at("services", app, "environment")), d.variable) {
			notes = append(notes, fmt.Sprintf("The service %s keeps its %s. To use the new database, change it to: %s", app, d.variable, line))
		} else {
			served = append(served, app)
			d.connect(f, app)
		}
	}
	if served != nil {
		notes = append(notes, fmt.Sprintf("The variable %s has its address in: %s.", d.variable, strings.Join(served, ", ")))
	} else if apps == nil {
		notes = append(notes, "No service is built. Add this to the environment of those that use the database: "+line)
	}
	return f.bytes(), notes, f.err
}

// applications returns the services that are built, except those with a network_mode, which are not in the stack's
// network. It returns an error if the file has the database already.
func (d database) applications(f *file) (apps []string, _ error) {
	for _, name := range namesIn(f.at("services")) {
		image := f.at("services", name, "image")
		sameImage := image != nil && strings.HasPrefix(image.Value+":", d.name+":") // with or without a tag
		if name == d.name || sameImage {
			return nil, errs.Conflictf("it has %s already, as the service %s", d.name, name)
		} else if f.at("services", name, "build") != nil && f.at("services", name, "network_mode") == nil {
			apps = append(apps, name)
		}
	}
	if f.at("volumes", d.name+"-data") != nil {
		return nil, errs.Conflictf("it has a volume %s-data already, which may have the data of another version", d.name)
	}
	return apps, nil
}

// networksOf returns one network of each service, and prefers those that it has chosen for another.
func networksOf(f *file, services []string) (chosen []string) {
	for _, name := range services {
		own := namesIn(f.at("services", name, "networks"))
		if len(own) == 0 {
			own = []string{"default"}
		}
		if !slices.ContainsFunc(own, func(n string) bool { return slices.Contains(chosen, n) }) {
			// Other stacks may be in an external one.
			private := slices.IndexFunc(own, func(n string) bool { return f.at("networks", n, "external") == nil })
			chosen = append(chosen, own[max(private, 0)])
		}
	}
	return chosen
}

// connect gives a service the URL of the database, and makes it depend on the database. The service may have both
// already, if it shares a YAML anchor with one that was connected before.
func (d database) connect(f *file, service string) {
	// Compose allows each field as a mapping, which gets key and value, or as a sequence, which gets item.
	for _, field := range []struct{ name, key, value, item string }{
		{"environment", d.variable, d.url, d.variable + "=" + d.url},
		{"depends_on", d.name, "{condition: service_healthy}", d.name},
	} {
		path := []string{"services", service, field.name}
		switch n := f.at(path...); {
		case slices.Contains(namesIn(n), field.key):
		case n != nil && n.Kind == yaml.SequenceNode:
			f.add(path, field.item)
		default:
			f.put(path, field.key, field.value)
		}
	}
}
