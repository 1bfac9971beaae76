package health

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestEachKindAlertsWithARemedyOrSaysWhyNot(t *testing.T) {
	files, _ := filepath.Glob("kinds_*.go")
	declared := 0
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`Kind = "(.*?)"`).FindAllSubmatch(source, -1) {
			declared++
			r := Kind(m[1]).Rule()
			if r.Title == "" || (r.Silent == "") == (r.Remedy == "") || strings.Contains(Condition{Kind: r.Kind}.Text(), "%!") {
				t.Errorf("%s has the row %+v", m[1], r)
			}
			if r.Scope == Local && r.Silent == "" && r.Kind != NoLeader {
				t.Errorf("%s never reaches the leader, and does not say why", r.Kind)
			}
		}
	}
	if declared != len(Rules()) {
		t.Errorf("%d kinds have %d rows", declared, len(Rules()))
	}
}

func TestCausesAlertAndFormNoCycle(t *testing.T) {
	var visit func(path []Kind)
	visit = func(path []Kind) {
		for _, cause := range path[len(path)-1].Rule().Causes {
			if slices.Contains(path, cause) || cause.Rule().Silent != "" {
				t.Fatalf("%v has the cause %s", path, cause)
			}
			visit(append(path, cause))
		}
	}
	for _, r := range Rules() {
		visit([]Kind{r.Kind})
	}
}

func TestTheLeaderBoundsAndDatesAReport(t *testing.T) {
	report := []Condition{{Kind: Site, About: "web"}, {Kind: "of-a-newer-version"}, {Kind: NoLeader}}
	for i := range 100 {
		report = append(report, Condition{Kind: Damaged, About: fmt.Sprint(i), Detail: strings.Repeat("\x1b\nx", 1000)})
	}
	var r Reports
	began := time.Now()
	r.Put("a", report, began)
	r.Put("a", append(report, Condition{Kind: DiskFull, Since: began.Add(-time.Hour)}), began.Add(time.Minute))
	got := r.All()["a"]
	if len(got) != maxOfKind+1 || !got[0].Since.Equal(began) || !got[maxOfKind].Since.After(began) ||
		len(got[0].Detail) > maxDetail || strings.ContainsAny(got[0].Detail, "\x1b\n") {
		t.Errorf("%+v", got)
	}
}
