package stackjob

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestTheLogHasNoValueThatTheFilesWereReadWith(t *testing.T) {
	dir := t.TempDir()
	//lint:ignore SA1019 users have such keys
	key, _ := age.GenerateX25519Identity()
	for name, text := range map[string]string{".env.age": "A_LONG_VARIABLE='second'\n", "token.age": "third=fourth\n"} {
		var data bytes.Buffer
		w, _ := age.Encrypt(&data, key.Recipient())
		w.Write([]byte(text))
		if err := cmp.Or(w.Close(), os.WriteFile(filepath.Join(dir, name), data.Bytes(), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	stored := skepapi.DeployInput{AgeKey: key.String(), StackValues: cluster.StackValues{
		Variables: map[string]string{"SK": "first", "DB": "shop"},
		Secrets:   map[string][]byte{"cert": []byte("fifth")}, Logins: map[string][]byte{"hub.test": []byte("user:sixth")},
	}}
	log := &sanitize.Redactor{}
	redactingReader(log, dir)(t.Context(), "shop", compose.Source{Files: []string{filepath.Join(dir, "missing")}, Stored: stored})
	const want = "shop_web ${SK} A_LONG_VARIABLE=${A_LONG_VARIABLE} ${token.age} ${cert} ${hub.test}"
	if got := log.Redact("shop_web first A_LONG_VARIABLE=second third=fourth fifth sixth"); got != want {
		t.Errorf("want %q, got %q", want, got)
	}
}

func TestValuesThatAreOrdinaryWordsLeaveTheNamesOfServicesReadable(t *testing.T) {
	src := compose.Source{Files: []string{"-"}, Stdin: strings.NewReader("services: {postgres: {image: i}, memcached: {image: i}}")}
	src.Stored.Variables = map[string]string{
		"KIND": "service", "PW": "postgres", "TITLE": "Shop", "CACHE": "shop_memcached", "KEY": "gres-4711",
	}
	log := &sanitize.Redactor{}
	files, err := redactingReader(log, t.TempDir())(t.Context(), "shop", src)
	if err == nil {
		_, err = files.Stack("shop")
	}
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"Updating service shop_memcached":                "",
		"the stack shop is sealed: skep stack seal shop": "",
		"Waiting for shop_postgres: 0/1":                 "",
		"Stack shop serves: 2 services, 2 tasks":         "",
		"#5 service, postgres, Shop, shop_memcached":     "#5 ${KIND}, ${PW}, ${TITLE}, ${CACHE}",
		"#5 service postgres":                            "#5 ${KIND} ${PW}",
		"shop_postgres-4711":                             "shop_post${KEY}",
	} {
		if got := log.Redact(text); got != cmp.Or(want, text) {
			t.Errorf("%q becomes %q", text, got)
		}
	}
}

func TestObstaclesHaveNoValues(t *testing.T) {
	log := &sanitize.Redactor{}
	log.Add("PORT", "48213")
	port := cluster.Obstacle{Text: "the port 48213", Needs: cluster.NeedsPort, Subject: "48213"}
	report := cluster.JobReport{Obstacles: []cluster.Obstacle{port}, Survey: &cluster.Survey{Obstacles: []cluster.Obstacle{port}}}
	redactObstacles(&report, log)
	if got := report.Obstacles[0].Text + report.Obstacles[0].Subject + report.Survey.Obstacles[0].Text; strings.Contains(got, "48213") {
		t.Error(got)
	}
}
