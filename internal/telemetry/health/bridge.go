package health

import "log/slog"

// RangeOffBridge is about a --fixed-cidr that fits no address of an operator's bridge. The detail is the subnet that
// is used instead. It is not a Setting, because a reload replaces all of those.
var RangeOffBridge = Kind{"range-off-bridge", slog.LevelWarn,
	"--fixed-cidr %[1]s has no effect: it is in no subnet of the bridge, so containers get addresses from all of %[2]s"}
