package scenarios

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// guardedSite is a stack whose site has a command and more labels.
const guardedSite = `services: {web: {image: busybox, init: true, command: %q,
  deploy: {labels: {skep.http.host: %s.test, skep.http.port: "80", %s}}}}`

const staffOnly = "skep.http.login: staff, skep.http.sources: 10.0.0.0/8"

func deployGuarded(f *fleet.Fleet, stack, command, labels string) string {
	return deployLocal + f.File(fmt.Sprintf(guardedSite, command, stack, labels)) + " " + stack
}

const labelsOfShop = `service inspect --format={{.Spec.Labels}} shop_web`

func TestAScriptOpensASiteOnlyWithTheCodesOfItsRisks(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const both = "--accept login-removed --accept allow-list-removed"
		open, closed := deployGuarded(f, "shop", "sleep 1d", ""), deployGuarded(f, "shop", "sleep 1d", staffOnly)
		f.Do("m1", open)
		f.Do("m1", closed)

		f.Refused(1, "add "+both, "m1", open)
		f.Refused(1, "add --accept allow-list-removed", "m1", open+" --accept login-removed")
		f.Refused(125, "no risk has the code", "m1", open+" --accept login")
		f.Refused(1, "add "+both, "m1", "stack rollback shop")
		f.Do("m1", deployGuarded(f, "staging", "sleep 1d", ""))
		f.Refused(1, "add "+both, "m1", "stack promote staging shop")
		f.Says("skep.http.login:staff", "m1", labelsOfShop)

		for _, line := range []string{open, "stack rollback shop 1", "stack promote staging shop"} {
			f.Do("m1", line+" "+both)
			if labels := f.Do("m1", labelsOfShop); strings.Contains(labels, "staff") {
				t.Errorf("%s has left %s", line, labels)
			}
			f.Do("m1", closed)
		}
	})
}

func TestARefusedLabelTakesNothingAway(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		file := fmt.Sprintf(guardedSite, "webserver", "shop", "skep.http.sources: 127.0.0.0/8, skep.backup: '@daily'")
		f.Do("m1", deployLocal+f.File(file)+" shop")

		for old, mistake := range map[string]string{
			"shop.test": "'https://shop.test'", "127.0.0.0/8": "office", "skep.http.host": "skep.http.hots",
			"@daily": "often", "deploy: {": "deploy: {}, <<: {",
		} {
			r := f.Try("m1", deployLocal+f.File(strings.Replace(file, old, mistake, 1))+" shop")
			if r.Exit != 1 || strings.Contains(r.Err, "Warning") || strings.Contains(r.Err, "risks") {
				t.Errorf("with %s: %+v", mistake, r)
			}
		}
	})
}

func TestAScriptIsStoppedWhereverAValueGoesMissing(t *testing.T) {
	const inText = `environment: {URL: "pg://app:${KEY}@db"}`

	for name, c := range map[string]struct{ fields, envFile, before, after string }{
		"in a URL":          {inText, ".env", "KEY=a", "KEY="},
		"in a command":      {"healthcheck: {test: 'true ${KEY:-}', interval: 1s}", ".env", "KEY=a", "KEY="},
		"an empty env file": {"env_file: app.env", "app.env", "KEY=a", ""},
		"an empty .env":     {"env_file: .env", ".env", "KEY=a", ""},
	} {
		t.Run(name, func(t *testing.T) {
			inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
				t.Chdir(t.TempDir())
				fleet.WriteFile(t, "compose.yaml", sleeperWith(c.fields))
				fleet.WriteFile(t, c.envFile, c.before)
				f.Do("m1", "stack deploy shop")

				fleet.WriteFile(t, c.envFile, c.after)
				f.Refused(1, "add --accept variable-emptied", "m1", "stack deploy shop")
				f.Do("m1", "stack deploy shop --accept variable-emptied")
			})
		})
	}

	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		deploy := deployLocal + f.File(sleeperWith(inText)) + " shop"
		f.Do("m1", "stack set shop KEY=a")
		f.Do("m1", deploy)

		f.Do("m1", "stack set shop KEY=")
		f.Refused(1, "add --accept variable-emptied", "m1", deploy)
	})
}

func TestAValueThatARiskStopsIsNotSaved(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "stack set shop OFFICE=10.0.0.0/8")
		f.Do("m1", deployGuarded(f, "shop", "sleep 1d", "skep.http.sources: $OFFICE"))

		const open = "stack set shop OFFICE=0.0.0.0/0 --apply"
		f.Refused(1, "add --accept allow-list-removed", "m1", open)
		f.Do("m1", "stack restart shop") // a pending value would stop it

		f.Do("m1", open+" --accept allow-list-removed")
		f.Says("0.0.0.0/0", "m1", labelsOfShop)
	})
}

func sleeperWith(fields string) string {
	return "services: {web: {image: busybox, init: true, command: sleep 1d, " + fields + "}}"
}

func TestTheLeaderBlocksARevisionThatOpensASite(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", deployGuarded(f, "shop", "sleep 1d", ""))
		f.Do("m1", deployGuarded(f, "shop", "sleep 1d", staffOnly))

		var answer skepapi.Plan
		rollback := skepapi.Submission{Cause: cluster.ByRollback}
		if err := f.Call("m1", "POST", "/skep/stacks/shop/revisions", rollback, &answer); err != nil {
			t.Fatal(err)
		}
		if r := answer.Revision; r.Phase != cluster.Blocked || len(r.Blocked) != 2 {
			t.Errorf("the revision is %+v", r)
		}
	})
}

func TestAnAutomaticRollbackOpensNoSite(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", deployGuarded(f, "shop", "sleep 1d", ""))
		f.Do("m1", updateLocal+"--http-login staff shop_web")

		f.Refused(2, "rolled back", "m1", deployGuarded(f, "shop", "false", staffOnly))
		labels := f.Do("m1", labelsOfShop)
		if !strings.Contains(labels, "staff") || strings.Contains(labels, "sources") {
			t.Errorf("the labels are %s", labels)
		}
	})
}

func TestADeploySaysThatItCannotAskARegistry(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const image = "hub.test/busybox:1"
		deploy := func(command string) string {
			text := fmt.Sprintf("services: {web: {image: %q, init: true, command: %q}}", image, command)
			return "stack deploy shop -c " + f.File(text)
		}

		// Without a digest, the nodes may be the only ones that have the image.
		f.Do("m1", deploy("sleep 1d"))
		f.Says("not checked for a newer image: "+image, "m1", deploy("sleep 1d"))
		f.Says("no registry has answered for the image "+image, "m1", deploy("sleep 2d")+" --format json")
		f.Refused(1, "no registry has answered", "m1", deploy("sleep 2d")+" --strict")

		pinned := image + "@sha256:" + strings.Repeat("a", 64)
		f.Do("m1", updateLocal+"--image "+pinned+" --label-add com.docker.stack.image="+image+" shop_web")
		f.Refused(1, "has not said whether "+image+" has a newer image", "m1", deploy("sleep 2d"))
		f.Do("m1", deploy("sleep 2d")+" --resolve-image changed")
		f.Says(pinned, "m1", "service inspect shop_web")
	})
}

func TestDiffReadsWhatDeployReads(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		t.Chdir(t.TempDir())
		fleet.WriteFile(t, "compose.yaml", "services: {web: {image: busybox, init: true, command: sleep 1d}}")
		f.Do("m1", "stack deploy shop")
		f.Do("m1", "stack diff --exit-code shop")

		fleet.WriteFile(t, "compose.yaml", "services: {web: {image: busybox, init: true, command: sleep 2d}}")
		if r := f.Try("m1", "stack diff --exit-code shop"); r.Exit != 2 {
			t.Errorf("after a change of the file: %+v", r)
		}
		f.Do("m1", "stack diff --exit-code --last-deploy shop")
		f.Refused(1, "reads no files", "m1", "stack diff --last-deploy -c compose.yaml shop")
	})
}

// printedRevision runs a command with --format json, whose whole output must be one revision.
func printedRevision(t *testing.T, f *fleet.Fleet, exit int, line string) (r cluster.Revision) {
	t.Helper()
	result := f.Try("m1", line+" --format json")
	if err := json.Unmarshal([]byte(result.Out), &r); err != nil || result.Exit != exit {
		t.Fatalf("%s: %v: %+v", line, err, result)
	}

	return r
}

func TestAScriptGetsOnlyWhatItsCommandHasChanged(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const file = `services: {web: {image: busybox, init: true, command: sleep 1d, environment: {A: $MODE}}}`
		deploy := deployLocal + f.File(file) + " shop"
		f.Do("m1", "stack set shop MODE=a")
		f.Do("m1", deploy)

		if r := printedRevision(t, f, 0, "stack set shop MODE=b --apply"); r.Number != 2 || r.Changes == "" {
			t.Errorf("the change of a value is %+v", r)
		}
		if r := printedRevision(t, f, 0, deploy); r.Number != 2 || r.Changes != "" || len(r.Values)+len(r.Writes) > 0 {
			t.Errorf("the deploy without changes is %+v", r)
		}
	})
}

func TestValuesThatCannotBeAppliedFailTheCommand(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "stack set shop MODE=a --apply") // nothing runs yet
		f.Do("m1", createQuick+"--name shop_web --label com.docker.stack.namespace=shop busybox sleep 1d")
		f.Refused(2, "saved, but not applied", "m1", "stack set shop MODE=b --apply")
	})
}

func TestAFailedBuildByHandIsARevision(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", deployShop(f, "sleep 1d"))
		f.Do("m1", deployShop(f, "sleep 2d"))
		f.Refused(2, "rolled back", "m1", deployShop(f, "false"))

		dir := t.TempDir() // simulated machines cannot build
		fleet.WriteFile(t, filepath.Join(dir, "Dockerfile"), "FROM busybox\n")
		fleet.WriteFile(t, filepath.Join(dir, "compose.yaml"), "services: {web: {build: .}}")

		r := printedRevision(t, f, 2, deployLocal+filepath.Join(dir, "compose.yaml")+" shop")
		if !r.FailedWith(cluster.FailedBuild) || r.Number != 5 || r.Failure.Output == "" {
			t.Errorf("got %+v with %+v", r, r.Failure)
		}
		f.Says("the image of service shop_web could not be built", "m1", "stack history shop")
		contains(t, f.Try("m1", "status").Out, "revision 3") // the earlier failure is still reported
		f.Refused(1, "has changed nothing", "m1", "stack rollback shop")
		f.Do("m1", "stack rollback shop 1")
	})
}

func TestARedeployAsksItsJobToRebuild(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.follow(release{version: 1})

		for _, flags := range []string{"--build", "", "--build --current", "--current"} {
			r := printedRevision(s.t, s.Fleet, 0, "stack redeploy shop "+flags)
			if r.Build.Rebuild != strings.Contains(flags, "--build") {
				s.t.Errorf("%q: the build is %+v", flags, r.Build)
			}
		}
	})
}

func TestAChangedSecretOfDockersDeployNamesSkeps(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		spec := swarm.SecretSpec{Data: []byte("old")}
		spec.Name, spec.Labels = "shop_key", map[string]string{cluster.LabelStack: "shop"}
		if err := f.Call("m1", "POST", "/secrets/create", spec, nil); err != nil {
			t.Fatal(err)
		}

		spec.Data = []byte("new")
		version := strings.TrimSpace(f.Do("m1", "secret inspect --format {{.Version.Index}} shop_key"))
		err := f.Call("m1", "POST", "/secrets/shop_key/update?version="+version, spec, nil)
		contains(t, errorText(err), "only updates to Labels are allowed", "skep stack deploy")
	})
}
