//go:build root

package upgrades

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/releases"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// valuesFile is the project before `stack add`. Its images have the client `query`, which connects with $PASSWORD.
const valuesFile = `services:
  app:
    build: .
    entrypoint: [sleep, "9999"]
    stop_signal: KILL
    hostname: app-${REGION}
    secrets: [token]
    environment:
      VERSION: "1"
    deploy: {update_config: {monitor: 100ms}}
  worker:
    image: redis-client
    entrypoint: [sleep, "9999"]
    stop_signal: KILL
    env_file: .env
    deploy: {update_config: {monitor: 100ms}}
  web:
    image: skep/whoami
    deploy:
      update_config: {monitor: 100ms}
      labels: {skep.http.host: shop.test, skep.http.port: "80", skep.http.tls: local}
  job:
    image: redis-client
    entrypoint: [sh, -c, "echo ${MODE}"]
    deploy: {mode: replicated-job}
secrets:
  token: {file: ./token}
`

// oldShop is a stack that release 1.3 has deployed twice, with other values each time.
type oldShop struct {
	*fleet.Fleet
	dir string
}

// TestUpgradeKeepsValuesAndSettings changes and rolls back a stack of release 1.3 before any deploy from its files.
func TestUpgradeKeepsValuesAndSettings(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	bin := releases.Build(t, releases.V130)

	cloud.Run(t, func(t *testing.T) {
		f, replace := releases.NewFleet(t, bin, []string{"m1"})
		f.CLI = bin
		f.Swarm([]string{"m1"}, nil)

		s := newOldShop(f)
		followAndRemove(f, "gone")
		tasks := s.tasks()

		daemons.WaitNew(f, "m1", func() { replace("m1") })
		f.CLI = "skep"
		f.Eventually("the state is converted", func() string {
			return fleet.Wants(store.Format, int(identicalState(f, []string{"m1"}).View().Format()), "as its format")
		})

		s.wantStates("POSTGRES_PASSWORD", "live", "REDIS_PASSWORD", "live", "MODE", "live", "REGION", "live", "token", "live", "LATER", "pending")
		s.checkMasks()
		checkRemoved(f, "gone")

		f.Do("m1", "stack set shop --rm LATER")
		f.Do("m1", "stack diff --exit-code --resolve-image never -c "+s.file()+" shop")
		if now := s.tasks(); now != tasks {
			t.Fatalf("the tasks\n%s\nhave become\n%s", tasks, now)
		}

		s.checkChangeAndRollback()
		s.checkDeploy()
	})
}

func newOldShop(f *fleet.Fleet) oldShop {
	s := oldShop{f, f.T.TempDir()}
	backups.AddShare(f, "m1")
	f.Do("m1", "gateway enable --no-acme")

	for _, db := range []struct{ name, base, image string }{{"postgres", "postgres-official", "postgres:18"}, {"redis", "redis-8.0", "redis:8"}} {
		f.Load(db.base, "m1")
		f.Do("m1", "build -q -t "+db.image+" -t "+db.name+"-client "+filepath.Join(fleet.Repo(), "test/hosts/data/testdata/passwords", db.name))
	}

	fleet.WriteFile(f.T, s.file(), valuesFile)
	fleet.WriteFile(f.T, filepath.Join(s.dir, "Dockerfile"), "FROM postgres-client\n")
	fleet.WriteFile(f.T, filepath.Join(s.dir, ".dockerignore"), "*\n")
	f.Do("m1", "stack add -c "+s.file()+" postgres")
	f.Do("m1", "stack add -c "+s.file()+" redis")

	s.set("first", "REGION=north")
	s.deploy()

	f.Run("sed", "-i", `s/VERSION: "1"/VERSION: "2"/`, s.file())
	s.set("second")
	s.deploy()

	f.Do("m1", "stack set shop LATER=stored")
	f.Do("m1", "service update --detach --http-host-add customer.test shop_web")
	f.Do("m1", "service scale --detach shop_web=2")
	f.Running("m1", "shop_web", 2)
	f.Do("m1", "access socket --role read "+filepath.Join(f.Root, "m1", "read.sock"))

	return s
}

func (s oldShop) file() string { return filepath.Join(s.dir, "compose.yaml") }

func (s oldShop) deploy() {
	s.Do("m1", "stack deploy --resolve-image never -c "+s.file()+" shop")
}

// set stores values that end with a word.
func (s oldShop) set(word string, more ...string) {
	s.Do("m1", fmt.Sprintf("stack set shop POSTGRES_PASSWORD=pg-%s REDIS_PASSWORD=redis-%[1]s MODE=mode-%[1]s --secret token=%s",
		word, s.File("token-"+word)), more...)
}

// tasks lists the ids of all tasks of the stack, including those of its job.
func (s oldShop) tasks() string {
	return strings.Join(slices.Sorted(strings.FieldsSeq(s.Do("m1", "stack ps -q shop"))), " ")
}

// wantStates checks the states of values. Its arguments are pairs of a name and a state.
func (s oldShop) wantStates(pairs ...string) {
	s.T.Helper()
	list := s.Do("m1", "stack set shop")

	for pair := range slices.Chunk(pairs, 2) {
		if !regexp.MustCompile(`(?m)^\w+ +` + pair[0] + ` .* ` + regexp.QuoteMeta(pair[1]) + ` *$`).MatchString(list) {
			s.T.Errorf("%s is not %s:\n%s", pair[0], pair[1], list)
		}
	}
}

// checkMasks checks that the role read gets no value in the present and the previous commands.
func (s oldShop) checkMasks() {
	got := s.Exec(nil, "curl", "-sS", "--unix-socket", filepath.Join(s.Root, "m1", "read.sock"), "http://localhost/services").Out
	if !strings.Contains(got, "${REDIS_PASSWORD}") || regexp.MustCompile(`(redis|mode)-(first|second)`).MatchString(got) {
		s.T.Errorf("the role read gets %s", got)
	}
}

func (s oldShop) checkChangeAndRollback() {
	s.set("third", "--apply")
	s.wantRunning("2", "third")

	s.Do("m1", "stack rollback shop 1")
	s.wantRunning("1", "third")
	s.wantStates("POSTGRES_PASSWORD", "live", "REDIS_PASSWORD", "live", "MODE", "live", "token", "live")

	s.Do("m1", "stack rollback shop 2")
	s.wantRunning("2", "third")
}

// wantRunning checks the version and the values of the tasks, and that the databases accept their passwords.
func (s oldShop) wantRunning(version, word string) {
	s.T.Helper()
	s.OutputIs(fmt.Sprintf("%s token-%s postgresql://app:pg-%[2]s@postgres:5432/app redis://default:redis-%[2]s@redis:6379", version, word),
		"m1", "exec shop_app sh -c", "echo $VERSION $(cat /run/secrets/token) $DATABASE_URL $REDIS_URL")
	s.OutputIs("mode-"+word, "m1", "exec shop_worker sh -c", "echo $MODE")

	s.Says("1", "m1", "exec shop_app sh -c", "PASSWORD=pg-"+word+" query 'SELECT 1'")
	s.Says("PONG", "m1", "exec shop_worker sh -c", "PASSWORD=$REDIS_PASSWORD query PING")
	s.wantSettings()
}

func (s oldShop) wantSettings() {
	s.T.Helper()
	s.OutputIs("2 shop.test,customer.test", "m1", "service inspect shop_web --format",
		`{{.Spec.Mode.Replicated.Replicas}} {{index .Spec.Labels "skep.http.host"}}`)
}

// checkDeploy checks that the first deploy from the files keeps the settings.
func (s oldShop) checkDeploy() {
	s.deploy()
	s.wantRunning("2", "third")
}

// followAndRemove lets the release deploy a stack from git, and removes it.
func followAndRemove(f *fleet.Fleet, stack string) {
	repo := f.T.TempDir()
	url, key := backups.StartSFTP(f, "m1") // it also runs commands
	fleet.WriteFile(f.T, filepath.Join(repo, "Dockerfile"), "FROM skep/whoami\n")
	fleet.WriteFile(f.T, filepath.Join(repo, "compose.yaml"), "services: {web: {build: ., deploy: {update_config: {monitor: 100ms}}}}\n")
	fleet.Output(f.T, repo, nil, "sh", "-ec", "git init -qb main; git add .; git -c user.name=test -c user.email=test@example.test commit -qm first")

	hostKey := strings.Fields(fleet.Output(f.T, "", nil, "ssh-keygen", "-lf", filepath.Join(filepath.Dir(key), "host.pub")))[1]
	f.Do("m1", "stack seal "+stack+" --image skep/whoami --host-name gone.test")
	out := f.Do("m1", "stack follow --detach --host-key "+hostKey+" "+stack, strings.Replace(url, "sftp:", "ssh:", 1)+repo[1:])
	fleet.WriteFile(f.T, key+".pub", regexp.MustCompile(`ssh-ed25519 .*`).FindString(out))
	f.Do("m1", "stack follow --detach --branch main "+stack)

	f.Prints("m1", "stack follow", "served")
	f.Do("m1", "stack rm "+stack)
}

// checkRemoved checks that a stack has stopped following, and has freed its host name.
func checkRemoved(f *fleet.Fleet, stack string) {
	f.Says("paused", "m1", "stack follow")
	f.Do("m1", "stack seal other --host-name "+stack+".test")
}
