// Package packages tests skep's packages with dpkg and rpm. They are built from the real package
// description, then installed, upgraded and removed in a separate root directory. A small stub
// replaces skep in them; test/vm/package.sh installs real packages in virtual machines.
package packages

import (
	"os"
	"testing"
)

// work is the directory of the packages that all tests share.
var work string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "skep-packages-")
	if err != nil {
		panic(err)
	}
	work = dir
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}
