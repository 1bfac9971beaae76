package builder

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/docker/cli/opts"
	"github.com/moby/buildkit/client"
	"github.com/spf13/pflag"
)

func TestAttestations(t *testing.T) {
	for _, c := range []struct {
		o    buildOptions
		want map[string]string
	}{
		{buildOptions{}, map[string]string{}},
		{buildOptions{provenance: "false", sbom: "false"}, map[string]string{}},
		{buildOptions{provenance: "true"}, map[string]string{"attest:provenance": ""}},
		{buildOptions{provenance: "mode=max,version=v1"}, map[string]string{"attest:provenance": "mode=max,version=v1"}},
		{buildOptions{attests: []string{"type=sbom,generator=x", "type=provenance,disabled=true"}}, map[string]string{"attest:sbom": "generator=x"}},
	} {
		got := map[string]string{}
		if err := c.o.addAttests(got); err != nil || !maps.Equal(got, c.want) {
			t.Errorf("%+v: %v %v", c.o, got, err)
		}
	}
	if err := (&buildOptions{attests: []string{"mode=max"}}).addAttests(nil); err == nil {
		t.Error("an attestation without a type is accepted")
	}
}

func TestAnnotations(t *testing.T) {
	for s, want := range map[string]string{"a.b=c=d": "annotation.a.b c=d", "index:a=": "annotation-index.a "} {
		if k, v, ok := annotate(s); !ok || k+" "+v != want {
			t.Errorf("%s: %s %s %v", s, k, v, ok)
		}
	}
	for _, s := range []string{"a", "=b", "index:=b"} {
		if _, _, ok := annotate(s); ok {
			t.Errorf("invalid annotation %s is accepted", s)
		}
	}
}

// TestLoadStoresTheImageToo checks that --load stores the image in the daemon, whatever other outputs
// there are.
func TestLoadStoresTheImageToo(t *testing.T) {
	for flags, want := range map[string]string{
		"":                                    "moby",
		"--load":                              "moby",
		"--output type=local,dest=DIR":        "local",
		"--output type=local,dest=DIR --load": "local moby",
		"--output type=local,dest=DIR --load=false":               "local",
		"--output type=tar,dest=DIR/a --load":                     "tar moby",
		"--output type=docker,dest=DIR/a --load":                  "docker moby",
		"--output type=docker --load":                             "moby",
		"--output type=image,store=false --load":                  "image moby",
		"--output type=image --load":                              "image",
		"--push --load":                                           "image",
		"--output type=local,dest=DIR --output type=image --load": "local image",
	} {
		var o buildOptions
		o.ulimits = opts.NewUlimitOpt(nil)
		f := pflag.NewFlagSet("build", pflag.ContinueOnError)
		o.addFlags(f)
		if err := f.Parse(append(strings.Fields(strings.ReplaceAll(flags, "DIR", t.TempDir())), "--tag=app")); err != nil {
			t.Fatal(err)
		}
		all, err := o.exports()
		var got []string
		for _, e := range all {
			got = append(got, e.Type)
			if stored := e.Type == "moby" || e.Type == "image"; stored && e.Attrs["name"] != "app" {
				t.Errorf("%s: the image is stored as %q", flags, e.Attrs["name"])
			}
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: exports %v, %v, want %s", flags, got, err, want)
		}
	}
}

func TestBuildResult(t *testing.T) {
	var out strings.Builder
	printWarnings(&out, nil)
	printWarnings(&out, []client.VertexWarning{{Short: []byte("FromAsCasing: x (line 1)"), URL: "u"}})
	if out.String() != "\n 1 warning found (use --debug to expand):\n - FromAsCasing: x (line 1)\n" {
		t.Errorf("%q", out.String())
	}
	var got map[string]any
	err := json.Unmarshal(metadata(map[string]string{
		"containerimage.digest": "sha256:ab", "containerimage.descriptor": base64.StdEncoding.EncodeToString([]byte(`{"size":3}`)),
	}), &got)
	d, _ := got["containerimage.descriptor"].(map[string]any)
	if err != nil || got["containerimage.digest"] != "sha256:ab" || d["size"] != 3.0 {
		t.Errorf("%v %v", got, err)
	}
}

// TestContextsHaveDistinctKeys checks that the daemon does not reuse the cached files of one directory for
// another.
func TestContextsHaveDistinctKeys(t *testing.T) {
	one, other := t.TempDir(), t.TempDir()
	for _, dir := range []string{one, other} {
		if err := os.WriteFile(filepath.Join(dir, "Dockerfile"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(one)
	keys := map[string]string{}
	for _, from := range []string{one, ".", other} {
		opt := client.SolveOpt{FrontendAttrs: map[string]string{}}
		done, err := (&buildOptions{}).addContext(&opt, nil, from)
		if err != nil {
			t.Fatal(err)
		}
		done()
		keys[from] = opt.SharedKey
	}
	if keys[one] == "" || keys["."] != keys[one] || keys[other] == keys[one] {
		t.Errorf("%v", keys)
	}
}
