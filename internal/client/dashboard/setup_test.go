package dashboard

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

func swarmWithDraft() *daemon {
	d := swarmOfTwo()
	d.answers[pathSeals] = `[{"Stack":"blog"}]`
	d.answers[pathFollows] = `[{"Stack":"blog","Follow":{"Draft":true,"Survey":{"Subject":"<b>Begin",
		"FileName":"compose.yaml","File":"services:\n  web:\n    build: . # <b>\n    environment: [A]\n",
		"Services":[{"Name":"db","Image":"db","HasData":true},{"Name":"web"}],"Site":{"HostName":"blog.apps.test","Service":"web","Port":80},
		"Variables":[{"Name":"DB_PASSWORD","Example":"changeme","Required":true},{"Name":"URL","Example":"db://${DB_PASSWORD}@${X}","Comment":"<b>"},
			{"Name":"BLANK","Required":true},{"Name":"OPTIONAL"}],
		"Obstacles":[{"Needs":"variable","Subject":"DB_PASSWORD"},{"Needs":"secret","Subject":"key"},
			{"Needs":"port","Subject":"8080","Service":"web","Target":80},{"Text":"db publishes 5432","Needs":"port","Subject":"5432","Service":"db","Target":5432}]}}}]`
	return d
}

func TestOneFormHasAllThatADraftNeeds(t *testing.T) {
	d := swarmWithDraft()
	b := open(t, d)
	_, page := b.get("/ui/stacks/blog")
	contains(t, page, `name="variable.DB_PASSWORD" value=""`, "publish.5432", "<ins>  postgres:\n</ins>", "<ins>    environment: [", "build: . # &lt;b&gt;")
	omits(t, page, "<b>", "publish.8080", "<ins>services:", "<ins>  web:")
	entered := []string{"variable.DB_PASSWORD", "pa$$", "secret.key", "a\r\nb", "service", "web", "schedule", "every night"}
	_, answer := b.send("/ui/stacks/blog/setup", filled(page, entered...))
	contains(t, answer, "db publishes 5432")
	_, answer = b.send("/ui/stacks/blog/setup", filled(page, append(entered, "host", "", "port", "3000")...))
	contains(t, answer, "a port needs a host name")

	plan, _ := b.confirm("/ui/stacks/blog/setup", filled(page, append(entered, "publish.5432", "yes")...))
	contains(t, plan, "can connect to the port 5432", "No backup is made until you add a target")
	contains(t, d.sent(t, "POST /skep/stacks/blog/values"), `{"Variables":{"BLANK":"","DB_PASSWORD":"pa$$","URL":"db://pa$$@${X}"},`+
		`"Secrets":{"key":"YQpi"},"Site":{"HostName":"blog.apps.test","Service":"web"},"Backup":"0 3 * * *"}`)
	contains(t, strings.Join(d.changed(), "\n"), `"Ports":[5432]`, `"HostNames":["blog.apps.test"]`, "POST /skep/stacks/blog/redeploy")
}

func TestANewStackIsReadWithoutAQuestion(t *testing.T) {
	d := swarmOfTwo()
	d.answers["/skep/stacks/my-blog/values"] = "{}"
	b := open(t, d)
	_, page := b.get("/ui/follow")
	_, answer := b.send("/ui/draft", filled(page, "url", "git@git.test:team/My.Blog.git"))
	contains(t, answer, `"url":"/ui/stacks/my-blog"`)
	contains(t, d.sent(t, "POST /skep/stacks/my-blog/draft"), "team/My.Blog.git")
	_, answer = b.send("/ui/draft", filled(page, "url", "https://git.test/shop"))
	contains(t, answer, "there is a stack shop already")
}

func TestExamplesCannotGrowThroughEachOther(t *testing.T) {
	survey, e := &cluster.Survey{}, &valuesEdit{ValuesChange: skepapi.ValuesChange{Variables: map[string]*string{}}}
	for i, example := range []string{strings.Repeat("x", 4000), strings.Repeat("${V0}", 20), strings.Repeat("${V1}", 20)} {
		name := fmt.Sprint("V", i)
		survey.Variables, e.Variables[name] = append(survey.Variables, cluster.SurveyedVariable{Name: name, Example: example}), &example
	}
	if err := e.completeVariables(survey); err == nil || len(*e.Variables["V2"]) > skepapi.MaxStackValues {
		t.Errorf("a value has %d bytes: %v", len(*e.Variables["V2"]), err)
	}
}

func TestTheExampleOfAKeyWithSeveralLinesIsNotFilledIn(t *testing.T) {
	survey := &cluster.Survey{Variables: []cluster.SurveyedVariable{{Name: "PRIVATE_KEY", Example: "BEGIN\nEND"}}}
	if in := variableInputs(survey, cluster.StackValues{})[1]; in.Value != "" || in.Kind != kindLines {
		t.Errorf("%+v", in)
	}
}

func TestReferencesAreReplacedInValuesThatWereEdited(t *testing.T) {
	d := swarmWithDraft()
	d.answers["/skep/stacks/blog/values"] = `{"Variables":{"STORED":"s"}}`
	b := open(t, d)
	_, page := b.get("/ui/stacks/blog")

	plan, _ := b.confirm("/ui/stacks/blog/setup", filled(page, "service", "web", "publish.5432", "yes", "secret.key", "k",
		"variable.DB_PASSWORD", "pa$URL", "variable.URL", "db://${DB_PASSWORD}@db",
		"variables", "A=${URL}/${STORED}:${PORT:-5432}\nLOOP=${LOOP}\nOPEN=${UNKNOWN}"))

	contains(t, plan, "stored as text, in LOOP", "OPEN.")
	contains(t, d.sent(t, "POST /skep/stacks/blog/values"), `"URL":"db://pa$URL@db"`, `"A":"db://pa$URL@db/s:5432"`, `"LOOP":"${LOOP}"`)
}
