# shellcheck shell=sh
# Prints the schema of each database, and checksums of the tables whose names match the argument. The output is the same
# as long as these are.
set -e
client=$(command -v mariadb || command -v mysql)

MYSQL_PWD=${MARIADB_ROOT_PASSWORD:-${MYSQL_ROOT_PASSWORD:-}}
file=${MARIADB_ROOT_PASSWORD_FILE:-${MYSQL_ROOT_PASSWORD_FILE:-}}
[ -z "$file" ] || MYSQL_PWD=$(cat "$file")
export MYSQL_PWD

query() { "$client" --user=root --connect-timeout=5 --batch --skip-column-names --execute="$1"; }

own="NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys')"
query "
SELECT table_schema, table_name, column_name, column_type, is_nullable, column_default, extra, generation_expression
FROM information_schema.columns WHERE table_schema $own ORDER BY 1, 2, ordinal_position;
SELECT table_schema, table_name, index_name, column_name, non_unique
FROM information_schema.statistics WHERE table_schema $own ORDER BY 1, 2, 3, seq_in_index;
SELECT constraint_schema, table_name, constraint_name, constraint_type
FROM information_schema.table_constraints WHERE constraint_schema $own ORDER BY 1, 2, 3, 4;
SELECT table_schema, table_name, view_definition FROM information_schema.views WHERE table_schema $own ORDER BY 1, 2;
SELECT trigger_schema, trigger_name, action_statement
FROM information_schema.triggers WHERE trigger_schema $own ORDER BY 1, 2;
SELECT routine_schema, routine_name, routine_definition
FROM information_schema.routines WHERE routine_schema $own ORDER BY 1, 2, 3"

checksums=$(query "
SELECT CONCAT('CHECKSUM TABLE ', '\`', REPLACE(table_schema, '\`', '\`\`'), '\`.\`', REPLACE(table_name, '\`', '\`\`'), '\`;')
FROM information_schema.tables
WHERE table_schema $own AND table_type = 'BASE TABLE' AND LOWER(table_name) REGEXP '$1' ORDER BY 1")
[ -z "$checksums" ] || query "$checksums"
