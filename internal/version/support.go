package version

import "golang.org/x/mod/semver"

// Oldest is the oldest release that this one works with, as a client, as a daemon or as a node of the same swarm.
const Oldest = "1.4.0"

// TooOld reports whether a version of skep is older than Oldest. That includes every version that is not a number, since
// the releases before 1.0.0 report a commit.
func TooOld(version string) bool { return semver.Compare("v"+version, "v"+Oldest) < 0 }
