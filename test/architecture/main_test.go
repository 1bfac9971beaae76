// Package architecture tests the structure of the code: which package may import which, how long files and functions
// may be, and how many methods a type may have.
package architecture

import (
	"log"
	"os"
	"testing"
)

// TestMain runs the tests in the root of the repository, since they name files by their paths there.
func TestMain(m *testing.M) {
	if err := os.Chdir("../.."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}
