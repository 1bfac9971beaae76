package dashboard

import (
	"strings"
	"testing"
)

func TestADialogShowsTimesAsTheListsDo(t *testing.T) {
	const text = "<b> is from 2026-01-02 03:04:05 UTC"
	c := &change{Warning: text, Notes: []string{text}, Steps: []step{{Note: text, Details: []string{text}}}}

	var out strings.Builder
	if err := new(templateSet).named("change").Execute(&out, content{Data: planned{change: c}}); err != nil {
		t.Fatal(err)
	}

	if n := strings.Count(out.String(), `&lt;b&gt; is from <time data-exact datetime="2026-01-02T03:04:05Z">`); n != 4 {
		t.Errorf("%d of 4 times are elements in\n%s", n, &out)
	}
}
