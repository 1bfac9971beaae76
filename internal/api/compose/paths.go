package compose

import "strings"

// PathMode says what the source of a bind mount becomes in a swarm.
type PathMode string

// The values of x-skep.paths.
const (
	AsFiles  PathMode = "files"  // uploaded, with a copy for each task
	AsVolume PathMode = "volume" // a kept volume that starts empty
	AsSeed   PathMode = "seed"   // a kept volume that starts with the files
	OnNode   PathMode = "node"   // the same path on the task's node
)

// Path is the source of one or more bind mounts.
type Path struct {
	Source string // absolute and clean, on this computer
	// Name is the same on every computer, such as "./data", "../shared", "~/data" or "/srv/data".
	Name   string
	Mode   PathMode // If Mode is empty, the files leave the choice to the deploy.
	Create bool     // if it is missing, it stands for an empty directory
}

// OfProject reports whether the path depends on where the project or the user's home is.
func (p Path) OfProject() bool { return !strings.HasPrefix(p.Name, "/") }
