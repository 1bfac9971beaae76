// Command shim is the parent process of containers. scripts/build-runtime.sh embeds it in skep. It is
// implemented in internal/node/runtime/shim.
package main

import (
	"os"

	"github.com/skep-dev/skep/internal/node/runtime/shim"
)

func main() { os.Exit(shim.Main(os.Args[1:])) }
