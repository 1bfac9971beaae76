// Command csiplugin is csitest's plugin as a program, for hosts that have a /run and mounts
// of their own: csiplugin ROOT NODE SOCKET.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/skep-dev/skep/internal/node/volume/csi/csitest"
)

func main() {
	p := &csitest.Plugin{Root: os.Args[1], Node: os.Args[2], Zone: map[string]string{"host": os.Args[2]}}
	if _, err := p.Serve(os.Args[3]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM, syscall.SIGINT)
	<-end
}
