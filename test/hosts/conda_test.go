package hosts

import (
	"os"
	"testing"
)

// condaProgram returns the path of a program that scripts/conda-programs.sh installs, or skips the test.
func condaProgram(t *testing.T, name string) string {
	t.Helper()
	if _, err := os.Stat(built("conda/key")); err != nil {
		t.Skipf("SKIPPED: needs %s from conda-forge: install micromamba and run scripts/conda-programs.sh", name)
	}
	return built("conda/bin/" + name)
}

// loadConda loads the image NAME:latest, whose entry point is that program, on the machines, or skips the test.
func (f *fleet) loadConda(name string, machines ...string) {
	f.t.Helper()
	condaProgram(f.t, name)
	for _, m := range machines {
		f.do(m, "load -q -i "+built("conda/images/"+name+".tar"))
	}
}
