package dbpassword

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestNoServerStartsWithAnEmptyPassword(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "docker-entrypoint.sh"), []byte("#!/bin/sh\necho started\n"), 0o700); err != nil {
		t.Fatal(err)
	}

	scripts := map[string]string{RedisVariable: RedisScript}
	for _, s := range servers {
		scripts[s.Variables[0]] = s.script
	}

	for variable, script := range scripts {
		for _, password := range []string{"", "sesame"} {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", script, "server", "docker-entrypoint.sh")
			cmd.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "PGDATA=" + dir, "TMPDIR=" + dir, variable + "=" + password}

			out, err := cmd.CombinedOutput()
			if started := strings.Contains(string(out), "started"); started != (password != "") {
				t.Errorf("with %s=%s, the result is %v: %s", variable, password, err, out)
			}
		}
	}
}

func TestPostgreSQLStartsOnlyOnItsNewestData(t *testing.T) {
	const (
		old    = "mkdir -p 18/docker/global; echo old >18/docker/PG_VERSION; echo stopped >18/docker/global/pg_control; "
		loaded = old + "mkdir -p skep-upgrade/19/docker; echo new >skep-upgrade/19/docker/PG_VERSION; " +
			"cksum <18/docker/global/pg_control >skep-upgrade/control; "
		complete = loaded + "echo 18 >skep-upgrade/19/from; "
		halfway  = complete + "mkdir replaced; mv 18 replaced; "
	)

	for name, c := range map[string]struct{ files, version, want string }{
		"an empty volume":           {"", "19", "starts on none, beside"},
		"a complete load":           {complete, "19", "starts on new, beside 19 replaced"},
		"a power cut in the switch": {halfway, "19", "starts on new, beside 19 replaced"},
		"no load":                   {old, "19", "does not start empty"},
		"an incomplete load":        {loaded, "19", "does not start empty"},
		"writes since the dump":     {complete + "echo ran >18/docker/global/pg_control", "19", "out of date"},
		"the old version returns":   {complete, "18", "starts on old, beside 18"},
		"it returns too late":       {halfway, "18", "does not start empty"},
	} {
		t.Run(name, func(t *testing.T) {
			bin, root := t.TempDir(), t.TempDir()
			const server = `#!/bin/sh
echo "starts on $(cat "$PGDATA/PG_VERSION" 2>/dev/null || echo none), beside" $(ls)`
			if err := os.WriteFile(filepath.Join(bin, "docker-entrypoint.sh"), []byte(server), 0o700); err != nil {
				t.Fatal(err)
			}

			cmd := exec.CommandContext(t.Context(), "sh", "-c", c.files+"\n"+postgresScript, "postgres", "docker-entrypoint.sh", "postgres")
			cmd.Dir = root
			cmd.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "PGDATA=" + filepath.Join(root, c.version, "docker"), "POSTGRES_PASSWORD=a"}

			out, err := cmd.CombinedOutput()
			starts := strings.HasPrefix(c.want, "starts")
			if starts != (err == nil) || !strings.Contains(string(out), c.want) || starts && strings.Contains(string(out), "skep-upgrade") {
				t.Errorf("got %v: %s\nwant: %s", err, out, c.want)
			}
		})
	}
}
