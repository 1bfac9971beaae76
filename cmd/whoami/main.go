// Command whoami is the web server in the image skep/whoami, which scripts/build-whoami.sh builds. It is
// implemented in internal/node/image/whoami/server.
package main

import (
	"os"

	"github.com/skep-dev/skep/internal/node/image/whoami/server"
)

func main() { os.Exit(server.Main(os.Args[1:])) }
