package health

import "log/slog"

// DiskFilling is about a directory. The detail is cluster.DiskState.Warning, which names the directory.
var DiskFilling = Kind{"disk-filling", slog.LevelWarn, "%[2]s; 'skep system df --nodes' shows what uses the space"}
