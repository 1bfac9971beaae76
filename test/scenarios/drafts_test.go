package scenarios

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// draft commits files, by their names, to a sealed draft, and returns its survey.
func (s shop) draft(files map[string]string) *cluster.Survey {
	s.t.Helper()
	s.Do("m1", "stack seal shop")
	commit := s.repository.PushFiles(files)
	request := skepapi.FollowRequest{FollowSpec: cluster.FollowSpec{URL: s.repository.URL}}
	if err := s.Call("m1", "POST", "/skep/stacks/shop/draft", request, nil); err != nil {
		s.t.Fatal(err)
	}
	time.Sleep(2 * time.Minute)
	st := s.source()
	var values skepapi.DeployInput
	if err := s.Call("m1", "GET", "/skep/stacks/shop/values", nil, &values); err != nil || !values.IsZero() || len(st.Runs) > 0 {
		s.t.Errorf("the draft has the values %+v and the runs %+v: %v", values, st.Runs, err)
	}
	if st.Follow.Survey == nil || st.Follow.Survey.Commit != commit {
		s.t.Fatalf("the commit was not read: %+v", st.Follow)
	}
	return st.Follow.Survey
}

func (s shop) source() skepapi.GitStatus {
	s.t.Helper()
	var all []skepapi.GitStatus
	if err := s.Call("m1", "GET", "/skep/follows", nil, &all); err != nil {
		s.t.Fatal(err)
	}
	return all[0]
}

func (s shop) equal(got, want any) {
	s.t.Helper()
	if !reflect.DeepEqual(got, want) {
		s.t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestTheSurveyOfADockerfileHasItsSite(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		got := s.draft(map[string]string{"Dockerfile": "FROM busybox\nEXPOSE 3000\n"})
		if !got.Implied || !strings.Contains(got.File, "build") || got.Site.Service != "web" || got.Site.Port != 3000 ||
			len(got.Services) != 1 || got.Services[0].Image != "" || len(got.Obstacles)+len(got.Variables) > 0 {
			s.t.Errorf("%+v", got)
		}
	})
}

func TestTheSurveyOfAProjectWithoutADockerfileHasItsEvidence(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		got := s.draft(map[string]string{"package.json": `{"scripts": {"start": "node a.js"}}`, ".nvmrc": "22"})
		if !slices.Contains(got.Evidence, "Node 22: .nvmrc has 22") || got.Site.Port != 3000 || len(got.Obstacles) > 0 {
			s.t.Errorf("%+v", got)
		}
	})
}

func TestASurveyAndARunNameAllThatAProjectNeeds(t *testing.T) {
	const file = `
x-skep: {generate: [SALT]}
secrets: {key: {file: key.pem}}
volumes: {data: {}}
services:
  db: {image: "busybox:1", volumes: ["data:/d"], expose: [5432], env_file: .env, deploy: {labels: {skep.backup: "@daily"}}}
  web: {image: "busybox:1", ports: ["8080:80"], secrets: [key], environment: {A: "${TOKEN:?}", B: $BLANK, C: $SALT, D: $SKEP_HOST}}
`
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		got := s.draft(map[string]string{"compose.yaml": file, ".env.example": "# Who may call.\nTOKEN=abc\nMODE=fast\nSALT=x\n"})
		s.equal([]any{got.File, got.FileName, got.Implied, got.Site.Service, got.Site.Port}, []any{file, "compose.yaml", false, "web", uint16(80)})
		s.equal(got.Services, []cluster.SurveyedService{
			{Name: "db", Image: "busybox:1", Ports: []uint16{5432}, HasData: true, Backup: "@daily"},
			{Name: "web", Image: "busybox:1", Ports: []uint16{80}},
		})
		s.equal(got.Variables, []cluster.SurveyedVariable{
			{Name: "TOKEN", Example: "abc", Comment: "Who may call.", Required: true}, {Name: "MODE", Example: "fast"}, {Name: "BLANK", Required: true},
		})
		want := []cluster.Obstacle{
			{Text: "service db reads the file .env, which is missing", Needs: cluster.NeedsVariable},
			{Text: "the variable TOKEN is not set", Needs: cluster.NeedsVariable, Subject: "TOKEN"},
			{Text: "the file key.pem of the secret key is missing", Needs: cluster.NeedsSecret, Subject: "key"},
			{Text: "service web publishes the port 8080, which the stack's seal does not allow", Needs: cluster.NeedsPort, Subject: "8080",
				Service: "web", Target: 80},
		}
		s.equal(got.Obstacles, want)

		s.Do("m1", "stack redeploy --detach shop")
		time.Sleep(time.Minute)
		s.equal(s.source().Runs[0].Build.Obstacles, want)
	})
}

func TestASurveyHasTheManagersRefusalsExceptForHostNames(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		got := s.draft(map[string]string{"compose.yaml": `
x-skep: {generate: [SALT]}
services:
  web: {image: "busybox:1", environment: {S: $SALT}, deploy: {labels: {skep.http.host: shop.test, skep.http.port: "80"}}}
  spy: {image: "busybox:1", cap_add: [SYS_ADMIN]}
`})
		s.equal(got.Services[1].HostNames, []string{"shop.test"})
		if len(got.Obstacles) != 1 || !strings.Contains(got.Obstacles[0].Text, "shop_spy") || strings.Contains(got.Obstacles[0].Text, "shop_web") {
			s.t.Errorf("%+v", got.Obstacles)
		}
	})
}

func TestTheSurveyOfAnInvalidFileHasItsTextAndTheExample(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		got := s.draft(map[string]string{"compose.yaml": "services: [", "example.env": "A=1"})
		if got.File != "services: [" || len(got.Variables) != 1 || len(got.Obstacles) != 1 {
			s.t.Errorf("%+v", got)
		}
	})
}
