package build

import (
	"archive/tar"
	"bufio"
	"strings"
	"testing"

	"github.com/moby/buildkit/client/llb"
	"github.com/moby/buildkit/solver/pb"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

func refusedWith(t *testing.T, what string, err error, words string) {
	t.Helper()
	if (err == nil) != (words == "") || err != nil && !strings.Contains(err.Error(), words) {
		t.Errorf("%.200s: %v, want %q", what, err, words)
	}
}

func TestTheOptionsOfASealedBuildAreChecked(t *testing.T) {
	for line, words := range map[string]string{
		`{"Dockerfile": "# syntax=docker/dockerfile:1.7\nFROM scratch"}`: "",
		`{"Dockerfile": "# syntax=other/frontend\nFROM scratch"}`:        "other/frontend",
		`{"Args": {"BUILDKIT_SYNTAX": "other/frontend"}}`:                "other/frontend",
		`{"Network": "host"}`: "Network",
		`{"Target": "` + strings.Repeat("x", skepapi.MaxBuildRequest) + `"}`: "more than",
	} {
		_, err := readSealedRequest(bufio.NewReader(strings.NewReader(line + "\n")))
		refusedWith(t, line, err, words)
	}
}

func TestVariablesOfASealedBuildAreBounded(t *testing.T) {
	const tooLarge, from = "variables that expand", "FROM base\nENV a=0123456789\n"
	doubling := strings.Repeat("ENV a=$a$a\n", 40)
	usual := strings.Repeat("ARG v=1.2.3\nENV PATH=/opt/$v/bin:$HOME/bin:$PATH W=${v//./-}\nRUN echo $PATH ${W%-*}\n", 50)
	for text, words := range map[string]string{
		from + usual:    "",
		from + doubling: tooLarge,
		from + "ARG" + strings.Repeat(" a=${a}${a}", 40):         tooLarge,
		from + strings.Repeat("ENV a=${a//?/$a}\n", 5):           tooLarge,
		from + "ARG k=a\n" + strings.Repeat("ENV $k=$a$a\n", 40): tooLarge,
	} {
		refusedWith(t, text, checkExpansion(text, nil, nil), words)
	}
	refusedWith(t, "triggers", checkExpansion("FROM base", []string{"a=x"}, strings.Split(doubling, "\n")), tooLarge)
}

func TestASealedContextIsBounded(t *testing.T) {
	refusedWith(t, "a device", new(sealedContext).admit(&tar.Header{Typeflag: tar.TypeBlock}), "is not a file")
	refusedWith(t, "a large file", new(sealedContext).admit(&tar.Header{Typeflag: tar.TypeReg, Size: skepapi.MaxContextSize + 1}), "at most")
	refusedWith(t, "many files", (&sealedContext{files: skepapi.MaxContextFiles}).admit(&tar.Header{Typeflag: tar.TypeDir}), "at most")
}

func TestTheOperationsOfASealedBuildAreConfined(t *testing.T) {
	id := digest.FromString("base").String()
	confined := func(stack string, s llb.State) (*pb.Definition, error) {
		def, err := s.Marshal(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		g := &sealedGateway{build: &sealedBuild{rights: nodeapi.ImageRights{Stack: stack}}, session: "own", bases: map[string]bool{id: true}}
		return rewrite(def.ToPB(), g.confine)
	}
	run := func(opts ...llb.RunOption) llb.State {
		return llb.Image("base@" + id).Run(append(opts, llb.Shlex("true"))...).Root()
	}
	for words, s := range map[string]llb.State{
		"":                    run(llb.Network(pb.NetMode_NONE)),
		"--network=host":      run(llb.Network(pb.NetMode_HOST)),
		"--security=insecure": run(llb.Security(pb.SecurityMode_INSECURE)),
		"--device":            run(llb.AddCDIDevice(llb.CDIDeviceName("example.com/gpu"))),
		"type=ssh":            run(llb.AddSSHSocket()),
		"https://":            llb.HTTP("https://example.invalid/file"),
		"git://":              llb.Git("https://example.invalid/app.git", "main"),
		"local://":            llb.Local("context", llb.SessionID("other")),
		"the image":           llb.Image("unresolved"),
	} {
		_, err := confined("shop", s)
		refusedWith(t, words, err, words)
	}

	cacheIDs := map[string]bool{}
	for _, stack := range []string{"shop", "bank"} {
		def, err := confined(stack, run(llb.AddMount("/c", llb.Scratch(), llb.AsPersistentCacheDir("same", llb.CacheMountShared))))
		if err != nil {
			t.Fatal(err)
		}
		var source, exec pb.Op
		if source.Unmarshal(def.Def[0]) != nil || exec.Unmarshal(def.Def[1]) != nil {
			t.Fatal("the definition cannot be read")
		}
		if !strings.HasPrefix(source.GetSource().Identifier, "oci-layout://") || exec.Inputs[0].Digest != digest.FromBytes(def.Def[0]).String() ||
			stackOf(exec.GetExec()) != stack {
			t.Errorf("the operations of %s: %v, %v", stack, &source, &exec)
		}
		cacheIDs[exec.GetExec().Mounts[1].CacheOpt.ID] = true
	}
	if len(cacheIDs) != 2 {
		t.Errorf("two stacks have the cache mounts %v", cacheIDs)
	}
}
