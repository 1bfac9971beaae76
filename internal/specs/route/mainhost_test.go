package route

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestOnlyPathsThatTheMainNameHasRedirect(t *testing.T) {
	config := Parse("api", map[string]string{labels.HTTPHost: "a.test/api,api.test,www.test/api", labels.HTTPMainHost: "www.test"})
	compiled := Compile(Defaults(), []Source{{ID: "api", Config: config, Port: 80}})["api"]
	received, err := Decode(compiled.Encode())
	if err != nil {
		t.Fatal(err)
	}

	var redirected []string
	for _, r := range received.Routes {
		for _, m := range r.Middlewares {
			redirect := m.(*RedirectRegex)
			redirected = append(redirected, redirect.Regex.ReplaceAllString("https://"+r.Claim.Host+":8443/api?to=http://x", redirect.Replacement))
		}
	}

	if want := []string{"https://www.test:8443/api?to=http://x"}; !slices.Equal(redirected, want) {
		t.Errorf("the redirects are %q, want %q", redirected, want)
	}
}

func TestTheMainNameIsTheFirstURL(t *testing.T) {
	for main, want := range map[string]string{"": "https://shop.test", "www.test": "https://www.test"} {
		all := map[string]string{labels.HTTPHost: "shop.test,a.test,www.test"}
		if main != "" {
			all[labels.HTTPMainHost] = main
		}

		urls := Compile(Defaults(), []Source{{ID: "web", Config: Parse("web", all), Port: 80}})["web"].URLs()
		if len(urls) != 3 || urls[0] != want {
			t.Errorf("with the main name %q, the URLs are %q", main, urls)
		}
	}
}
