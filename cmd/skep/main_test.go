package main

import (
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

// The test binary also acts as skep and docker, so that the commands in the scripts run the code under test.
func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"skep": main, "skepd": main})
}
