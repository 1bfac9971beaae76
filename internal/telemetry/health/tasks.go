package health

import "log/slog"

// TaskPullsFail is about the id of a service. The detail is the registry. The text names neither service nor image,
// because users who are limited to other stacks see it.
var TaskPullsFail = Kind{"task-pulls-fail", slog.LevelWarn,
	"pulls of a service's image from %[2]s keep failing on this node; 'skep service ps --no-trunc %[1]s' shows its tasks"}
