package stack

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestSitesThatCannotBeCheckedAreNotSaidToServe(t *testing.T) {
	api, err := client.New(client.WithHost("unix://" + filepath.Join(t.TempDir(), "none")))
	if err != nil {
		t.Fatal(err)
	}
	var web compose.Service
	web.Spec.Labels = map[string]string{labels.HTTPHost: "shop.test"}
	var warnings strings.Builder
	state := (&deploy.Writer{API: api, Warn: func(text string) { warnings.WriteString(text) }}).CheckSites(t.Context(), &deploy.Plan{Stack: &compose.Stack{Services: []compose.Service{web}}})
	if !strings.Contains(state, "not checked") || warnings.Len() == 0 {
		t.Errorf("the stack %s, with the warnings %q", state, &warnings)
	}
}
