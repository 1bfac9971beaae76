package hosts

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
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
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{"stack.yml": blogStack, "docker-compose.yml": blogCompose} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f := newFleet(t, "manager1", "worker1")
	f.swarm([]string{"manager1"}, []string{"worker1"})
	f.load("mysql", "manager1", "worker1")
	f.load("wordpress", "worker1")
	f.load("visualizer", "manager1")
	f.do("manager1", "run -d --name=viz --publish=9000:8080/tcp --mount=type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock visualizer")
	f.blogOnSwarm(filepath.Join(dir, "stack.yml"))
	f.checkAttach(filepath.Join(dir, "visitors"))
	f.blogOnNode(dir)
}

func (f *fleet) blogOnSwarm(file string) {
	f.do("manager1", "stack deploy -c "+file+" wp")
	if n := perNode(f.running("manager1", "wp_web", 2)); n["worker1"] != 2 {
		f.t.Errorf("the pages come from %v, want the worker", n)
	}
	if n := perNode(f.running("manager1", "wp_db", 1)); n["manager1"] != 1 {
		f.t.Errorf("the database is on %v, want manager1", n)
	}
	site := "http://" + f.ip("worker1") + ":8080/"
	f.shows(site, "WordPress &rsaquo; Installation")
	f.shows("http://"+f.ip("manager1")+":8080/", "WordPress &rsaquo; Installation")
	f.shows("http://"+f.ip("manager1")+":9000/", "<li>wp_web.2 running</li>")

	// The data outlives the database's container.
	said, err := browse(site+"wp-admin/install.php?step=2", url.Values{
		"weblog_title": {"Bees of the moor"}, "user_name": {"keeper"}, "admin_email": {"keeper@example.org"},
		"admin_password": {"long enough 1"}, "admin_password2": {"long enough 1"},
	})
	if err != nil || !strings.Contains(said, "Success!") {
		f.t.Fatalf("the installation: %v\n%s", err, said)
	}
	f.do("manager1", "service update --force wp_db")
	f.shows(site+"wp-login.php", "Bees of the moor")
	f.do("manager1", "stack remove --detach=false wp")
}

// checkAttach attaches to a task with a host-mode port and waits for a request in its access log.
func (f *fleet) checkAttach(log string) {
	f.do("manager1", "service create --name open --constraint node.role==worker --publish mode=host,published=8001,target=80 wordpress")
	seen, err := os.Create(log)
	if err != nil {
		f.t.Fatal(err)
	}
	defer seen.Close()
	attach := exec.Command("docker", "attach", "--no-stdin", f.container(f.running("manager1", "open", 1)[0]))
	attach.Env = append(os.Environ(), "DOCKER_HOST=unix://"+filepath.Join(f.root, "worker1", "skep.sock"))
	attach.Stdout = seen
	if err := attach.Start(); err != nil {
		f.t.Fatal(err)
	}
	f.eventually("the visitor is seen", func() string {
		_, err := browse("http://"+f.ip("worker1")+":8001/readme.html?visitor", nil)
		if said, _ := os.ReadFile(log); !strings.Contains(string(said), "GET /readme.html?visitor") {
			return fmt.Sprintf("%v %s", err, said)
		}
		return ""
	})
	if _, err := browse("http://"+f.ip("manager1")+":8001/", nil); err == nil {
		f.t.Error("a node without a task answers on its port")
	}
	f.do("manager1", "service rm open")
	if err := attach.Wait(); err != nil {
		f.t.Errorf("attach, when the task has ended: %v", err)
	}
}

func (f *fleet) blogOnNode(dir string) {
	if out := f.dockerCompose("worker1", dir, "up", "-d"); !strings.Contains(out, "The Docker Engine you're using is running in swarm mode") {
		f.t.Errorf("Compose does not see the swarm:\n%s", out)
	}
	f.shows("http://"+f.ip("worker1")+":8000/", "WordPress &rsaquo; Installation")
	if out := f.dockerCompose("worker1", dir, "ps"); strings.Count(out, " Up ") != 2 || !strings.Contains(out, "8000->80/tcp") {
		f.t.Errorf("docker-compose ps:\n%s", out)
	}
	f.dockerCompose("worker1", dir, "down")
	if left := f.do("worker1", "ps -aq") + f.do("worker1", "network ls -q -f name=app"); left != "" {
		f.t.Errorf("docker-compose down left %s", left)
	}
}

// dockerCompose runs docker-compose for the application in dir on a machine.
func (f *fleet) dockerCompose(machine, dir string, args ...string) string {
	f.t.Helper()
	host := "DOCKER_HOST=unix://" + filepath.Join(f.root, machine, "skep.sock")
	r := f.exec([]string{host}, "docker-compose", append([]string{"--project-directory", dir, "-f", filepath.Join(dir, "docker-compose.yml"), "-p", "app"}, args...)...)
	if testing.Verbose() {
		f.t.Logf("%s $ docker-compose %v\n%s%s[exit %d]", machine, args, r.out, r.err, r.exit)
	}
	if r.exit != 0 {
		f.t.Fatalf("docker-compose %v: exit %d\n%s%s", args, r.exit, r.out, r.err)
	}
	return r.out + r.err
}

// shows waits until a page contains words.
func (f *fleet) shows(page, words string) {
	f.t.Helper()
	f.eventually(page, func() string {
		if body, err := browse(page, nil); err != nil || !strings.Contains(body, words) {
			return fmt.Sprintf("want %q: %v %q", words, err, body)
		}
		return ""
	})
}

// browse gets a page, or posts form to it if form is not nil.
func browse(page string, form url.Values) (string, error) {
	c := http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}
	get := func() (*http.Response, error) { return c.Get(page) }
	if form != nil {
		get = func() (*http.Response, error) { return c.PostForm(page, form) }
	}
	resp, err := get()
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}
