package scenarios

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// deployFolder deploys a stack from a new folder with a Compose file. more has the names and texts of further files.
func deployFolder(f *fleet.Fleet, stack, file string, more ...string) {
	f.T.Helper()
	dir := f.T.TempDir()
	for i := 0; i < len(more); i += 2 {
		fleet.WriteFile(f.T, filepath.Join(dir, more[i]), more[i+1])
	}

	fleet.WriteFile(f.T, filepath.Join(dir, "compose.yaml"), file)
	f.Do("m1", "stack deploy "+stack+" -c", filepath.Join(dir, "compose.yaml"))
}

// hasVariables checks what the task of a service gets for some variables, joined by "|".
func hasVariables(f *fleet.Fleet, service, names, want string) {
	f.T.Helper()
	script := `echo "$` + strings.ReplaceAll(names, " ", "|$") + `"`
	if got := f.Do("m1", "exec "+service+".1 sh -c", script); got != want {
		f.T.Errorf("%s of %s: %q, want %q", names, service, got, want)
	}
}

func TestAPromotionLeavesEachStackTheVariablesOfItsEnvFiles(t *testing.T) {
	const first = `services:
  web: &web {image: busybox, init: true, command: sleep 1d, env_file: [app.env], environment: {VERSION: "1"}}
`
	second := strings.Replace(first, `"1"`, `"2"`, 1) + "  worker: *web\n"

	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "stack set shop PASSWORD=real")
		f.Do("m1", "stack set staging PASSWORD=test SANDBOX=yes")
		deployFolder(f, "shop", first, "app.env", "URL=app:${PASSWORD}@shop\nONLY=shop\n")
		deployFolder(f, "staging", second, "app.env", "URL=app:${PASSWORD}@staging\nNEW=${SANDBOX}\n")

		contains(t, f.Try("m1", "stack promote staging shop").Err, "the variable NEW is in the app.env of staging")
		hasVariables(f, "shop_web", "VERSION URL ONLY NEW", "2|app:real@shop|shop|")
		hasVariables(f, "shop_worker", "VERSION URL ONLY NEW", "2|app:real@shop|shop|")
		contains(t, f.Try("m1", "stack promote staging shop").Err, "the variable NEW") // although it changes nothing

		f.Do("m1", "stack set shop NEW=no")
		f.Do("m1", "stack promote staging shop")
		hasVariables(f, "shop_web", "URL NEW", "app:real@shop|no")

		// This is the file of the revision, as an export has it.
		resolved := strings.Replace(second, "env_file: [app.env], environment: {", "environment: {URL: staging, ", 1)
		deployFolder(f, "staging", strings.Replace(resolved, `"2"`, `"3"`, 1))
		contains(t, f.Try("m1", "stack promote staging shop").Err, "keeps the variable URL from the app.env of shop")
		hasVariables(f, "shop_web", "VERSION URL", "3|app:real@shop")
	})
}

func TestAnEditInTheDashboardTurnsNoValueIntoCode(t *testing.T) {
	for _, envFile := range []string{".env", "app.env"} {
		t.Run(envFile, func(t *testing.T) {
			inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
				file := "services: {web: {image: busybox, init: true, command: sleep 1d, env_file: " + envFile + "}}"
				for _, stack := range []string{"shop", "staging"} {
					deployFolder(f, stack, file, envFile, "URL="+stack+"\n")

					b.Open("/ui/stacks/" + stack + "/file?resolved=1")
					edited := strings.Replace(b.Value("Compose file"), "URL:", "VERSION: "+stack+"\n      URL:", 1)
					b.Fill("Compose file", edited)
					b.Change(preview, "VERSION", "Deploy")
					f.Prints("m1", "stack history --format {{.Revision}}:{{.Phase}} "+stack, "2:served")
				}

				f.Do("m1", "stack promote staging shop")
				hasVariables(f, "shop_web", "VERSION URL", "staging|shop")
			})
		})
	}
}

func TestAStoredValueReachesItsTaskAsText(t *testing.T) {
	const file = `services:
  web:
    image: busybox
    init: true
    command: sleep 1d
    env_file: [{path: .env, required: false}]
    environment: {NAMED: "${VALUE}", MIXED: "{{.Task.Slot}}:${VALUE}", OWN: "{{2}}"}
`

	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		has := func(stack, value string) {
			t.Helper()
			hasVariables(f, stack+"_web", "VALUE NAMED MIXED OWN", value+"|"+value+"|1:"+value+"|{{2}}")
		}

		for _, value := range []string{"Hello {{1}}", "{{.Node.ID}}", `{{"{{"}}`} {
			f.Do("m1", "stack set shop", "VALUE="+value)
			deployFolder(f, "shop", file)
			has("shop", value)

			value += "!"
			f.Do("m1", "stack set shop --apply", "VALUE="+value)
			has("shop", value)
			f.Do("m1", "stack diff --exit-code shop -c", f.File(file))
			f.Do("m1", "stack diff --exit-code shop -c", f.File(f.Do("m1", "stack export shop")))
		}

		f.Do("m1", "stack copy shop trial")
		has("trial", `{{"{{"}}!`)

		f.Do("m1", "service create --name plain -e A={{1}} busybox sleep 1d")
		hasVariables(f, "plain", "A", "1")
	})
}
