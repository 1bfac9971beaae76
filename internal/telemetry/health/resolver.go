package health

import "log/slog"

// ResolverRestart is about the queries that the next restart of the daemon would affect. The detail is the error.
var ResolverRestart = Kind{"resolver-restart", slog.LevelWarn, "%[1]s will fail while the daemon restarts (retrying): %[2]s"}
