// Package dbpassword makes a database from `skep stack add` take its password from its variable at each start. The
// official images of PostgreSQL and MariaDB read it only at the first, and then keep it in the data.
//
// The node puts a script before the image's entrypoint when it creates a task's container. The script is no part of the
// service's spec, so it replaces no task, and is there whatever has caused the start. That of PostgreSQL also completes
// an upgrade to another major version, whose other scripts are here too, as are those that print a schema.
package dbpassword

import (
	_ "embed"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// The scripts are constant. They read passwords from the environment, and pass them only to builtins of the shell.
var (
	//go:embed postgres.sh
	postgresScript string
	//go:embed mariadb.sh
	mariadbScript string
)

// Server is a kind of database whose password can be set at each start.
type Server struct {
	// Variables have the passwords that are set. A container must have the first.
	Variables []string

	program string
	script  string

	// Release 1.3 added no label. Its databases are recognized by these parts of their specs.
	volume      string
	env, health []string
}

var servers = []Server{
	{
		Variables: []string{"POSTGRES_PASSWORD"}, program: "postgres", script: postgresScript,
		volume: "postgres-data", env: []string{"POSTGRES_USER=app"},
		health: []string{"CMD", "pg_isready", "--host=127.0.0.1", "--username=app"},
	},
	{
		Variables: []string{"MARIADB_PASSWORD", "MARIADB_ROOT_PASSWORD"}, program: "mariadbd", script: mariadbScript,
		volume: "mariadb-data", env: []string{"MARIADB_DATABASE=app", "MARIADB_USER=app", "MARIADB_ROOT_HOST=localhost"},
		health: []string{"CMD", "healthcheck.sh", "--connect", "--innodb_initialized"},
	},
}

// ServerOf returns the server of a service whose password is set at each start, or else nil. c may be nil.
func ServerOf(serviceLabels map[string]string, c *swarm.ContainerSpec) *Server {
	if c == nil || len(c.Command) > 0 {
		return nil
	}

	for i := range servers {
		s := &servers[i]
		if _, found := Lookup(c.Env, s.Variables[0]); !found || !s.startsWith(c.Args) {
			continue
		}

		label := labels.Parse(serviceLabels).SetPassword
		if label != nil && *label || label == nil && s.addedWithoutLabel(c) {
			return s
		}
	}

	return nil
}

// startsWith reports whether the official entrypoint starts the server for a command, and the script can add to it.
func (s *Server) startsWith(command []string) bool {
	isInitFile := func(arg string) bool { return strings.HasPrefix(strings.ReplaceAll(arg, "_", "-"), "--init-file") }
	if slices.ContainsFunc(command, isInitFile) {
		return false
	}

	return len(command) == 0 || command[0] == s.program || strings.HasPrefix(command[0], "-")
}

// addedWithoutLabel reports whether a container has the volume, variables and health check that release 1.3 wrote.
func (s *Server) addedWithoutLabel(c *swarm.ContainerSpec) bool {
	if c.Healthcheck == nil || !slices.Equal(c.Healthcheck.Test, s.health) {
		return false
	}

	password, _ := Lookup(c.Env, s.Variables[0])
	wanted := slices.Clone(s.env)
	for _, name := range s.Variables {
		wanted = append(wanted, name+"="+password)
	}

	isMissing := func(variable string) bool { return !slices.Contains(c.Env, variable) }
	isData := func(m mount.Mount) bool { return strings.HasSuffix(m.Source, "_"+s.volume) }

	return !slices.ContainsFunc(wanted, isMissing) && slices.ContainsFunc(c.Mounts, isData)
}

// Entrypoint returns the entrypoint and command that set the password and then run the given ones. It returns nil for
// both if these do not start the server.
func (s *Server) Entrypoint(entrypoint, command []string) (newEntrypoint, newCommand []string) {
	if len(command) == 0 || !s.startsWith(command) {
		return nil, nil
	}
	if command[0] != s.program {
		command = slices.Concat([]string{s.program}, command)
	}

	// The script has the name of the server, by which package dbguard recognizes the container.
	return slices.Concat([]string{"sh", "-c", s.script, s.program}, entrypoint), command
}

// Lookup returns the value of a variable in a list of NAME=VALUE.
func Lookup(env []string, name string) (value string, found bool) {
	for _, variable := range slices.Backward(env) {
		if value, found := strings.CutPrefix(variable, name+"="); found {
			return value, true
		}
	}

	return "", false
}
