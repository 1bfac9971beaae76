package dbpassword

import (
	_ "embed"
	"strconv"

	"github.com/moby/moby/api/types/swarm"
)

var (
	//go:embed upgradecheck.sh
	upgradeCheckScript string
	//go:embed upgrade.sh
	upgradeScript string
)

// PostgresVolume is where the official image of PostgreSQL has its volume from version 18 on.
const PostgresVolume = "/var/lib/postgresql"

// IsPostgres reports whether a service is a PostgreSQL that starts with this package's script. Only such a service can
// be upgraded, since the script puts the new files in place.
func IsPostgres(spec *swarm.ServiceSpec) bool {
	server := ServerOf(spec.Labels, spec.TaskTemplate.ContainerSpec)
	return server != nil && server.program == "postgres"
}

// UpgradeEntrypoint returns the entrypoint of the job for the stage "check", "dump" or "load" of an upgrade between two
// major versions. The job's command is that of the service.
func UpgradeEntrypoint(stage string, from, to int) []string {
	script := upgradeScript
	if stage == "check" { // it runs beside the server, so package dbguard must not find one in its script
		script = upgradeCheckScript
	}

	return []string{"sh", "-c", script, "upgrade", stage, strconv.Itoa(from), strconv.Itoa(to)}
}
