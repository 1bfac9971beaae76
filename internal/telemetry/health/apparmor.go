package health

import "log/slog"

// AppArmor is about the default profile of containers. The detail is the error of loading it.
var AppArmor = Kind{"apparmor", slog.LevelWarn,
	"the AppArmor profile %[1]s could not be loaded, so containers may have outdated rules; restart skep when this is fixed: %[2]s"}
