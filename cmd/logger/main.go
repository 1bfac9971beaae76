// Command logger forwards containers' log lines to collectors. scripts/build-runtime.sh embeds it in skep. It
// is implemented in internal/node/runtime/logger.
package main

import (
	"os"

	"github.com/skep-dev/skep/internal/node/runtime/logger"
)

func main() { os.Exit(logger.Main()) }
