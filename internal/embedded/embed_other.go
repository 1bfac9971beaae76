//go:build !amd64 && !arm64

package embedded

import "embed"

// Nothing is built for other architectures: skep's command line works there, its daemon does not.
var programs, whoami, servers, restic embed.FS
