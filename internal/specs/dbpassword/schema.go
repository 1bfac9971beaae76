package dbpassword

import _ "embed"

var (
	//go:embed postgresschema.sh
	postgresSchemaScript string
	//go:embed mariadbschema.sh
	mariadbSchemaScript string
)

// migrationTables matches the names of the tables in which frameworks record their migrations. Their rows count as
// part of the schema, since a migration may change only data.
const migrationTables = "migrat|alembic|flyway|changelog|goose|sequelizemeta|schema_version|schemaversion|phinxlog"

// SchemaCommand returns a command that prints the schema of all databases in the container of a server. kind is that of
// cluster.VolumeCopy.Database. It returns nil if skep cannot read the schema of that kind.
func SchemaCommand(kind string) []string {
	switch kind {
	case "PostgreSQL":
		return []string{"sh", "-c", postgresSchemaScript, "sh", migrationTables}
	case "MariaDB", "MySQL":
		return []string{"sh", "-c", mariadbSchemaScript, "sh", migrationTables}
	}

	return nil
}
