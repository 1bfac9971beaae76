package engine

import ()

// unpackedPrograms is a directory with the programs that run containers. TestMain removes it.
var unpackedPrograms string
