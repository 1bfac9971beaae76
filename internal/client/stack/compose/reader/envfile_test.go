package reader

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"time"

	"filippo.io/age"
)

func TestAServiceRecordsWhatItHasFromEnvFiles(t *testing.T) {
	//lint:ignore SA1019 users have such keys
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}

	var encrypted bytes.Buffer
	w, err := age.Encrypt(&encrypted, key.Recipient())
	if err != nil {
		t.Fatal(err)
	}
	_, err = io.WriteString(w, "TOKEN=1\n")
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}

	s := newImplied(t, folderOf{
		"compose.yaml":   "services: {web: {image: a, env_file: [conf/app.env, secret.env.age], environment: {A: 2}}}",
		"conf/app.env":   "URL=1\nA=1\n",
		"secret.env.age": encrypted.String(),
	})
	s.src.Stored.AgeKey = key.String()
	s.read()

	web := s.stack.Services[0]
	equal(t, "files", web.EnvFiles, []string{"conf/app.env", "secret.env"})
	equal(t, "variables", web.FileVariables, []string{"TOKEN", "URL"})
}

func TestTheProcessesOfAProcfileGetThirtySecondsToStop(t *testing.T) {
	s := newImplied(t, folderOf{"Dockerfile": "FROM a\n", "Procfile": "web: serve\nworker: work\n"})
	s.read()

	equal(t, "services", len(s.stack.Services), 2)
	for _, service := range s.stack.Services {
		equal(t, service.Name, service.Spec.TaskTemplate.ContainerSpec.StopGracePeriod, new(30*time.Second))
	}
}
