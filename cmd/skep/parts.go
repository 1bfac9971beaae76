package main

import (
	"github.com/skep-dev/skep/internal/client/cli/builder"
	"github.com/skep-dev/skep/internal/client/stackjob"
	"github.com/skep-dev/skep/internal/node/image/whoami"
	"github.com/skep-dev/skep/internal/node/image/whoami/server"
	"github.com/skep-dev/skep/internal/node/runtime"
	"github.com/skep-dev/skep/internal/node/runtime/logger"
	"github.com/skep-dev/skep/internal/node/runtime/pid1"
	"github.com/skep-dev/skep/internal/node/runtime/shim"
)

// parts maps the names of the runtime's programs, and of the one in skep/whoami, to their main functions. A
// build that does not embed them invokes skep by these names, and every build does so for the jobs of stacks.
// Each function returns its exit code.
var parts = map[string]func(args []string) int{
	runtime.ShimFile:   shim.Main,
	runtime.LoggerFile: func([]string) int { return logger.Main() },
	runtime.InitFile:   pid1.Main,
	whoami.Program:     server.Main,
	stackjob.Program:   func([]string) int { return stackjob.Main(builder.ForStacks{}) },
}
