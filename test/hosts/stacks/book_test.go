//go:build root

package stacks

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestBeginnerTutorial follows a beginner's book: a cron job, a database whose data outlives its
// container, a move to another host through a registry, and a swarm whose hosts are containers. Its
// files are in testdata/book.
func TestBeginnerTutorial(t *testing.T) {
	fleet.ParallelLong(t)
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join("testdata", "book"))); err != nil {
		t.Fatal(err)
	}
	f := fleet.New(t, "here", "there", "--daemon-arg", "--insecure-registry=10.0.0.0/8")
	for _, image := range []string{"cron", "busybox", "mysql", "registry", "nginx", "visualizer", "haproxy"} {
		f.Load(image, "here")
	}
	f.Do("here", "container run -d --name job cron")
	f.Do("here", "image build -q --output type=image,name=skep,compression=uncompressed -f "+filepath.Join(fleet.Repo(), "test/hosts/stacks/testdata/book/host/Dockerfile"), fleet.Repo())
	f.CLI = "docker"
	dockerCompose(f, "here", dir, "up", "-d")

	bookRows(f, dir)
	f.Skep("machine", "rm", "-f", "there") // its database would run health checks until the end
	bookSwarm(f)
	dockerCompose(f, "here", dir, "down", "-v")

	f.Eventually("the clock's job", func() string {
		if r := f.Try("here", "container exec job cat /var/log/cron.log"); !strings.HasSuffix(r.Out, "] Hello!\n") {
			return r.Out + r.Err
		}
		return ""
	})
}

// bookRows writes database rows, replaces the server's container, and moves the data to another host.
func bookRows(f *fleet.Fleet, dir string) {
	f.Do("here", "image build -t example/rows", filepath.Join(dir, "rows"))
	f.Do("here", "container run -d --name rows example/rows")
	mysql(f, "here", "mysql")
	sql(f, "here", "CREATE TABLE user (id INT PRIMARY KEY AUTO_INCREMENT, name VARCHAR(255)); INSERT INTO user (name) VALUES ('Ada'), ('Grace')")
	f.Do("here", "container stop mysql")
	mysql(f, "here", "mysql")
	if rows := sql(f, "here", "SELECT name FROM user"); rows != "Ada\nGrace" {
		f.T.Errorf("a new server has the rows %q", rows)
	}
	f.Do("here", "container stop mysql")
	f.Do("here", "container run --rm --volumes-from rows -v "+dir+":/backup busybox tar czf /backup/rows.tgz /var/lib/mysql")

	push(f, "mysql", "mysql")
	push(f, "example/rows", "example/rows")
	from := f.IP("here") + ":5000/"
	f.Do("there", "image pull "+from+"example/rows")
	f.Do("there", "container run -d --name rows "+from+"example/rows")
	f.Do("there", "container run --rm --volumes-from rows -v "+dir+":/backup "+from+"example/rows tar xzf /backup/rows.tgz -C /")
	mysql(f, "there", from+"mysql")
	if rows := sql(f, "there", "SELECT name FROM user"); rows != "Ada\nGrace" {
		f.T.Errorf("the other host has the rows %q", rows)
	}
}

// push pushes an image to the registry on the machine "here".
func push(f *fleet.Fleet, image, as string) {
	f.T.Helper()
	f.Do("here", "image tag "+image+" localhost:5000/"+as)
	f.Eventually("the registry takes "+image, func() string {
		if r := f.Try("here", "image push localhost:5000/"+as); r.Exit != 0 {
			return r.Out + r.Err
		}
		return ""
	})
}

// bookSwarm forms a swarm of the host containers. It deploys a service, then an application stack,
// a visualizer and an ingress proxy.
func bookSwarm(f *fleet.Fleet) {
	in := func(host, line string) string {
		f.T.Helper()
		return f.Do("here", "container exec "+host+" docker "+line)
	}
	says := func(out string, words ...string) {
		f.T.Helper()
		for _, w := range words {
			if !strings.Contains(out, w) {
				f.T.Errorf("want %q in:\n%s", w, out)
			}
		}
	}
	for _, host := range []string{"manager", "worker01", "worker02", "worker03"} {
		f.Eventually("the daemon of "+host, func() string {
			if r := f.Try("here", "container exec "+host+" docker version"); r.Exit != 0 {
				return r.Out + r.Err
			}
			return ""
		})
	}
	says(in("manager", "swarm init"), "is now a manager.")
	token := in("manager", "swarm join-token -q worker")
	for _, w := range []string{"worker01", "worker02", "worker03"} {
		says(in(w, "swarm join --token "+token+" manager:2377"), "This node joined a swarm as a worker.")
	}
	f.Eventually("four nodes", func() string {
		if ls := in("worker01", "-H tcp://manager:2375 node ls"); strings.Count(ls, " Ready ") != 4 {
			return ls
		}
		return ""
	})

	for image, as := range map[string]string{"skep/whoami": "example/echo", "nginx": "nginx", "visualizer": "visualizer", "haproxy": "haproxy"} {
		push(f, image, as)
	}
	in("worker01", "image pull registry:5000/example/echo:latest")
	says(in("worker01", "image ls"), "registry:5000/example/echo")

	in("manager", "service create --detach --replicas 1 --publish 8000:80 --name echo registry:5000/example/echo:latest")
	says(f.Do("here", "container exec -t manager docker service scale echo=6"), "echo scaled to 6", "6/6: running   [====", "verify: Service echo converged")
	says(in("manager", "service ls"), "6/6", "*:8000->80/tcp")
	says(in("manager", "service ps echo"), "echo.6")
	says(f.Do("here", "container exec worker02 wget -q -O - http://worker03:8000/"), "Service: echo")
	in("manager", "service rm echo")

	in("manager", "network create --driver=overlay --attachable ch03")
	says(in("manager", "stack deploy -c /stack/webapi.yml echo"), "Creating service echo_api", "Creating service echo_nginx")
	in("manager", "stack deploy -c /stack/visualizer.yml visualizer")
	in("manager", "stack deploy -c /stack/ingress.yml ingress")
	shows(f, "http://"+f.IP("here")+":8000/", "Service: echo_api")
	shows(f, "http://"+f.IP("here")+":9000/", "<li>echo_nginx.3 running</li>")
	says(in("manager", "stack services echo"), "3/3")
	says(in("manager", "stack ps echo"), "echo_nginx.1", "echo_api.3")
	says(in("manager", "service ls"), "*:80->80/tcp")
	says(in("manager", "stack rm echo"), "Removing service echo_nginx")
}

// mysql starts a server whose data is in another container's volume.
func mysql(f *fleet.Fleet, machine, image string) {
	f.T.Helper()
	f.Do(machine, "container run -d --rm --name mysql --volumes-from rows -e MYSQL_ALLOW_EMPTY_PASSWORD=yes -e MYSQL_DATABASE=shop "+image)
	f.Eventually("the database on "+machine, func() string {
		var c container.InspectResponse
		if err := f.Call(machine, "GET", "/containers/mysql/json", nil, &c); err != nil {
			f.T.Fatal(err)
		}
		if h := c.State.Health; h == nil || h.Status != container.Healthy {
			return fmt.Sprintf("its health is %+v", h)
		}
		return ""
	})
	f.OutputIs("healthy", machine, "container inspect --format {{.State.Health.Status}} mysql")
}

// sql runs a query and returns its rows.
func sql(f *fleet.Fleet, machine, query string) string {
	f.T.Helper()
	return f.Do(machine, "container exec mysql mysql -u root -N shop -e", query)
}
