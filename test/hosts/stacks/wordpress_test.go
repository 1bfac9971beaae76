//go:build root

package stacks

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// blogStack runs the database on the manager and WordPress on the workers.
const blogStack = `
version: "3"
services:
  web:
    image: wordpress
    ports: ["8080:80"]
    networks: [inside]
    depends_on: [db]
    environment: {WORDPRESS_DB_HOST: db, WORDPRESS_DB_USER: writer, WORDPRESS_DB_PASSWORD: it's secret}
    deploy:
      replicas: 2
      update_config: {parallelism: 2}
      restart_policy: {condition: on-failure}
      placement: {constraints: [node.role == worker]}
  db:
    image: mysql
    networks: [inside]
    volumes: ["rows:/var/lib/mysql"]
    healthcheck: {interval: 30s}
    environment: {MYSQL_ROOT_PASSWORD: root's, MYSQL_DATABASE: wordpress, MYSQL_USER: writer, MYSQL_PASSWORD: it's secret}
    deploy:
      restart_policy: {condition: on-failure}
      placement: {constraints: [node.hostname == manager1]}
networks: {inside: }
volumes: {rows: }
`

// blogCompose is the same application for one host, in version 2 of the Compose format.
const blogCompose = `
version: "2"
services:
  db:
    image: mysql
    volumes: ["./rows:/var/lib/mysql"]
    restart: always
    environment: {MYSQL_ROOT_PASSWORD: wordpress, MYSQL_DATABASE: wordpress, MYSQL_USER: wordpress, MYSQL_PASSWORD: wordpress}
  wordpress:
    image: wordpress
    depends_on: [db]
    links: [db]
    ports: ["8000:80"]
    restart: always
    environment: {WORDPRESS_DB_HOST: "db:3306", WORDPRESS_DB_USER: wordpress, WORDPRESS_DB_PASSWORD: wordpress}
`

// TestWordPress deploys WordPress as a stack on a swarm, and with Compose on one of its nodes.
func TestWordPress(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	dir := t.TempDir()
	for name, text := range map[string]string{"stack.yml": blogStack, "docker-compose.yml": blogCompose} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f := fleet.New(t, "manager1", "worker1")
	f.Swarm([]string{"manager1"}, []string{"worker1"})
	f.Load("mysql", "manager1", "worker1")
	f.Load("wordpress", "worker1")
	f.Load("visualizer", "manager1")
	f.Do("manager1", "run -d --name=viz --publish=9000:8080/tcp --mount=type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock visualizer")
	blogOnSwarm(f, filepath.Join(dir, "stack.yml"))
	checkAttach(f, filepath.Join(dir, "visitors"))
	blogOnNode(f, dir)
}

func blogOnSwarm(f *fleet.Fleet, file string) {
	f.Do("manager1", "stack deploy -c "+file+" wp")
	if n := fleet.PerNode(f.Running("manager1", "wp_web", 2)); n["worker1"] != 2 {
		f.T.Errorf("the pages come from %v, want the worker", n)
	}
	if n := fleet.PerNode(f.Running("manager1", "wp_db", 1)); n["manager1"] != 1 {
		f.T.Errorf("the database is on %v, want manager1", n)
	}
	site := "http://" + f.IP("worker1") + ":8080/"
	shows(f, site, "WordPress &rsaquo; Installation")
	shows(f, "http://"+f.IP("manager1")+":8080/", "WordPress &rsaquo; Installation")
	shows(f, "http://"+f.IP("manager1")+":9000/", "<li>wp_web.2 running</li>")

	// The data outlives the database's container.
	said, err := webclient.Browse(site+"wp-admin/install.php?step=2", url.Values{
		"weblog_title": {"Bees of the moor"}, "user_name": {"keeper"}, "admin_email": {"keeper@example.org"},
		"admin_password": {"long enough 1"}, "admin_password2": {"long enough 1"},
	})
	if err != nil || !strings.Contains(said, "Success!") {
		f.T.Fatalf("the installation: %v\n%s", err, said)
	}
	f.Do("manager1", "service update --force wp_db")
	shows(f, site+"wp-login.php", "Bees of the moor")
	f.Do("manager1", "stack remove --detach=false wp")
}

// checkAttach attaches to a task with a host-mode port and waits for a request in its access log.
func checkAttach(f *fleet.Fleet, log string) {
	f.Do("manager1", "service create --name open --constraint node.role==worker --publish mode=host,published=8001,target=80 wordpress")
	seen, err := os.Create(log)
	if err != nil {
		f.T.Fatal(err)
	}
	defer seen.Close()
	attach := exec.Command("docker", "attach", "--no-stdin", f.Container(f.Running("manager1", "open", 1)[0]))
	attach.Env = append(os.Environ(), "DOCKER_HOST=unix://"+f.Socket("worker1"))
	attach.Stdout = seen
	if err := attach.Start(); err != nil {
		f.T.Fatal(err)
	}
	f.Eventually("the visitor is seen", func() string {
		_, err := webclient.Browse("http://"+f.IP("worker1")+":8001/readme.html?visitor", nil)
		if said, _ := os.ReadFile(log); !strings.Contains(string(said), "GET /readme.html?visitor") {
			return fmt.Sprintf("%v %s", err, said)
		}
		return ""
	})
	if _, err := webclient.Browse("http://"+f.IP("manager1")+":8001/", nil); err == nil {
		f.T.Error("a node without a task answers on its port")
	}
	f.Do("manager1", "service rm open")
	if err := attach.Wait(); err != nil {
		f.T.Errorf("attach, when the task has ended: %v", err)
	}
}

func blogOnNode(f *fleet.Fleet, dir string) {
	if out := dockerCompose(f, "worker1", dir, "up", "-d"); !strings.Contains(out, "The Docker Engine you're using is running in swarm mode") {
		f.T.Errorf("Compose does not see the swarm:\n%s", out)
	}
	shows(f, "http://"+f.IP("worker1")+":8000/", "WordPress &rsaquo; Installation")
	if out := dockerCompose(f, "worker1", dir, "ps"); strings.Count(out, " Up ") != 2 || !strings.Contains(out, "8000->80/tcp") {
		f.T.Errorf("docker-compose ps:\n%s", out)
	}
	dockerCompose(f, "worker1", dir, "down")
	if left := f.Do("worker1", "ps -aq") + f.Do("worker1", "network ls -q -f name=app"); left != "" {
		f.T.Errorf("docker-compose down left %s", left)
	}
}

// dockerCompose runs docker-compose for the application in dir on a machine.
func dockerCompose(f *fleet.Fleet, machine, dir string, args ...string) string {
	f.T.Helper()
	host := "DOCKER_HOST=unix://" + f.Socket(machine)
	r := f.Exec([]string{host}, "docker-compose", append([]string{"--project-directory", dir, "-f", filepath.Join(dir, "docker-compose.yml"), "-p", "app"}, args...)...)
	if testing.Verbose() {
		f.T.Logf("%s $ docker-compose %v\n%s%s[exit %d]", machine, args, r.Out, r.Err, r.Exit)
	}
	if r.Exit != 0 {
		f.T.Fatalf("docker-compose %v: exit %d\n%s%s", args, r.Exit, r.Out, r.Err)
	}
	return r.Out + r.Err
}

// shows waits until a page contains words.
func shows(f *fleet.Fleet, page, words string) {
	f.T.Helper()
	f.Eventually(page, func() string {
		if body, err := webclient.Browse(page, nil); err != nil || !strings.Contains(body, words) {
			return fmt.Sprintf("want %q: %v %q", words, err, body)
		}
		return ""
	})
}
