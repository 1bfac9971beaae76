package httpapi

import (
	"io"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
)

// TestArchives copies files in both directions with docker's client. An incomplete archive must be an error
// for the client.
func TestArchives(t *testing.T) {
	e := &fakeEngine{}
	_, c := serve(t, e, &fakeImages{})
	ctx := t.Context()
	st, err := c.ContainerStatPath(ctx, "box", client.ContainerStatPathOptions{Path: "/etc/x y"})
	if err != nil || st.Stat.Name != "/etc/x y" || st.Stat.LinkTarget != "/to" {
		t.Errorf("%+v %v", st, err)
	}
	for path, cut := range map[string]bool{"/whole": false, "/half": true} {
		got, err := c.CopyFromContainer(ctx, "box", client.CopyFromContainerOptions{SourcePath: path})
		if err != nil {
			t.Fatal(err)
		}
		raw, err := io.ReadAll(got.Content)
		if !strings.HasPrefix(string(raw), path) || cut != (err != nil) || got.Stat.Size != 7 || got.Stat.Mode != fs.FileMode(0o600) {
			t.Errorf("%q %+v %v", raw, got.Stat, err)
		}
		got.Content.Close()
	}
	_, err = c.CopyToContainer(ctx, "box", client.CopyToContainerOptions{DestinationPath: "/d", Content: strings.NewReader("tar"), CopyUIDGID: true})
	want := "/d tar {NoOverwriteDirNonDir:true CopyUIDGID:true}"
	if err != nil || !slices.Equal(e.copied, []string{want}) {
		t.Errorf("%q %v, want %s", e.copied, err, want)
	}
}

// TestCommitRequest: the name of the image has two parameters, and the default is to pause the container.
func TestCommitRequest(t *testing.T) {
	e := &fakeEngine{}
	_, c := serve(t, e, &fakeImages{})
	got, err := c.ContainerCommit(t.Context(), "box", client.ContainerCommitOptions{
		Reference: "a/b:1", Comment: "m", Author: "n", Changes: []string{"CMD x", "USER y"}, Config: &container.Config{User: "z"},
	})
	if err != nil || got.ID != "sha256:aa" || !strings.HasSuffix(e.committed.Ref, "a/b:1") || !e.committed.Pause || e.committed.Message != "m" ||
		e.committed.Author != "n" || len(e.committed.Changes) != 2 || e.committed.Config.User != "z" {
		t.Errorf("%+v %v: %+v", got, err, e.committed)
	}
	_, err = c.ContainerCommit(t.Context(), "box", client.ContainerCommitOptions{NoPause: true})
	if err != nil || e.committed.Pause || e.committed.Ref != "" || e.committed.Config != nil {
		t.Errorf("%v: %+v", err, e.committed)
	}
}
