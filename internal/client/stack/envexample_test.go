package stack

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

const envExample = "\ufeff# A heading\r\n\r\n# The first\r\n# of all\r\nexport A=x y # remark\r\nB=\"say \\\"$HOME\\\" # here\"\n" +
	"not a variable\nC='one\nD=two'\nE= # empty\nF=#fff\nG=\"open\nH=${A}"

func TestAnExampleOfVariablesIsReadLiterally(t *testing.T) {
	want := []cluster.SurveyedVariable{
		{Name: "A", Example: "x y", Comment: "The first of all"}, {Name: "B", Example: `say "$HOME" # here`}, {Name: "C", Example: "one\nD=two"},
		{Name: "E"}, {Name: "F", Example: "#fff"}, {Name: "H", Example: "${A}"},
	}
	if got, invalid := ParseEnv(envExample); !slices.Equal(got, want) || !slices.Equal(invalid, []int{7, 12}) {
		t.Errorf("%+v, and the invalid lines %v", got, invalid)
	}
}

func FuzzParseEnv(f *testing.F) {
	f.Add(envExample)
	f.Fuzz(func(t *testing.T, text string) {
		if got, invalid := ParseEnv(text); len(got)+len(invalid) > len(text) {
			t.Errorf("%d variables and %d invalid lines", len(got), len(invalid))
		}
	})
}

func TestAnExampleIsNotReadThroughALinkOutOfTheProject(t *testing.T) {
	outside, dir := filepath.Join(t.TempDir(), "env"), t.TempDir()
	if err := errors.Join(os.WriteFile(outside, []byte("TOKEN=x\n"), 0o600), os.Symlink(outside, filepath.Join(dir, ".env.example"))); err != nil {
		t.Fatal(err)
	}
	if got := readEnvExample(dir); got != nil {
		t.Errorf("%+v", got)
	}
}

func TestDoubleQuotesHaveTheEscapesOfCompose(t *testing.T) {
	for line, want := range map[string]string{
		`A="cost \$5"`: "cost $5", `A="a\tb\r\n"`: "a\tb\r\n", `A="\\$5"`: `\$5`, `A='cost \$5'`: `cost \$5`,
	} {
		if got, _ := ParseEnv(line); len(got) != 1 || got[0].Example != want {
			t.Errorf("%s: %+v, want %q", line, got, want)
		}
	}
}
