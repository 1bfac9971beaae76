package hosts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestBeginnerTutorial follows a beginner's book: a cron job, a database whose data outlives its
// container, a move to another host through a registry, and a swarm whose hosts are containers. Its
// files are in testdata/book.
func TestBeginnerTutorial(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join("testdata", "book"))); err != nil {
		t.Fatal(err)
	}
	f := newFleet(t, "here", "there", "--daemon-arg", "--insecure-registry=10.0.0.0/8")
	for _, image := range []string{"cron", "busybox", "mysql", "registry", "nginx", "visualizer", "haproxy"} {
		f.load(image, "here")
	}
	f.do("here", "container run -d --name job cron")
	f.do("here", "image build -q --output type=image,name=skep,compression=uncompressed -f "+filepath.Join(repo(), "test/hosts/testdata/book/host/Dockerfile"), repo())
	f.cli = "docker"
	f.dockerCompose("here", dir, "up", "-d")

	f.bookRows(dir)
	f.bookSwarm()
	f.dockerCompose("here", dir, "down", "-v")

	f.eventually("the clock's job", func() string {
		if r := f.try("here", "container exec job cat /var/log/cron.log"); !strings.HasSuffix(r.out, "] Hello!\n") {
			return r.out + r.err
		}
		return ""
	})
}

// bookRows writes database rows, replaces the server's container, and moves the data to another host.
func (f *fleet) bookRows(dir string) {
	f.do("here", "image build -t example/rows", filepath.Join(dir, "rows"))
	f.do("here", "container run -d --name rows example/rows")
	f.mysql("here", "mysql")
	f.sql("here", "CREATE TABLE user (id INT PRIMARY KEY AUTO_INCREMENT, name VARCHAR(255)); INSERT INTO user (name) VALUES ('Ada'), ('Grace')")
	f.do("here", "container stop mysql")
	f.mysql("here", "mysql")
	if rows := f.sql("here", "SELECT name FROM user"); rows != "Ada\nGrace" {
		f.t.Errorf("a new server has the rows %q", rows)
	}
	f.do("here", "container stop mysql")
	f.do("here", "container run --rm --volumes-from rows -v "+dir+":/backup busybox tar czf /backup/rows.tgz /var/lib/mysql")

	f.push("mysql", "mysql")
	f.push("example/rows", "example/rows")
	from := f.ip("here") + ":5000/"
	f.do("there", "image pull "+from+"example/rows")
	f.do("there", "container run -d --name rows "+from+"example/rows")
	f.do("there", "container run --rm --volumes-from rows -v "+dir+":/backup "+from+"example/rows tar xzf /backup/rows.tgz -C /")
	f.mysql("there", from+"mysql")
	if rows := f.sql("there", "SELECT name FROM user"); rows != "Ada\nGrace" {
		f.t.Errorf("the other host has the rows %q", rows)
	}
}

// push pushes an image to the registry on the machine "here".
func (f *fleet) push(image, as string) {
	f.t.Helper()
	f.do("here", "image tag "+image+" localhost:5000/"+as)
	f.eventually("the registry takes "+image, func() string {
		if r := f.try("here", "image push localhost:5000/"+as); r.exit != 0 {
			return r.out + r.err
		}
		return ""
	})
}

// bookSwarm forms a swarm of the host containers. It deploys a service, then an application stack,
// a visualizer and an ingress proxy.
func (f *fleet) bookSwarm() {
	in := func(host, line string) string {
		f.t.Helper()
		return f.do("here", "container exec "+host+" docker "+line)
	}
	says := func(out string, words ...string) {
		f.t.Helper()
		for _, w := range words {
			if !strings.Contains(out, w) {
				f.t.Errorf("want %q in:\n%s", w, out)
			}
		}
	}
	for _, host := range []string{"manager", "worker01", "worker02", "worker03"} {
		f.eventually("the daemon of "+host, func() string {
			if r := f.try("here", "container exec "+host+" docker version"); r.exit != 0 {
				return r.out + r.err
			}
			return ""
		})
	}
	says(in("manager", "swarm init"), "is now a manager.")
	token := in("manager", "swarm join-token -q worker")
	for _, w := range []string{"worker01", "worker02", "worker03"} {
		says(in(w, "swarm join --token "+token+" manager:2377"), "This node joined a swarm as a worker.")
	}
	f.eventually("four nodes", func() string {
		if ls := in("worker01", "-H tcp://manager:2375 node ls"); strings.Count(ls, " Ready ") != 4 {
			return ls
		}
		return ""
	})

	for image, as := range map[string]string{"skep/whoami": "example/echo", "nginx": "nginx", "visualizer": "visualizer", "haproxy": "haproxy"} {
		f.push(image, as)
	}
	in("worker01", "image pull registry:5000/example/echo:latest")
	says(in("worker01", "image ls"), "registry:5000/example/echo")

	in("manager", "service create --detach --replicas 1 --publish 8000:80 --name echo registry:5000/example/echo:latest")
	says(f.do("here", "container exec -t manager docker service scale echo=6"), "echo scaled to 6", "6/6: running   [====", "verify: Service echo converged")
	says(in("manager", "service ls"), "6/6", "*:8000->80/tcp")
	says(in("manager", "service ps echo"), "echo.6")
	says(f.do("here", "container exec worker02 wget -q -O - http://worker03:8000/"), "Service: echo")
	in("manager", "service rm echo")

	in("manager", "network create --driver=overlay --attachable ch03")
	says(in("manager", "stack deploy -c /stack/webapi.yml echo"), "Creating service echo_api", "Creating service echo_nginx")
	in("manager", "stack deploy -c /stack/visualizer.yml visualizer")
	in("manager", "stack deploy -c /stack/ingress.yml ingress")
	f.shows("http://"+f.ip("here")+":8000/", "Service: echo_api")
	f.shows("http://"+f.ip("here")+":9000/", "<li>echo_nginx.3 running</li>")
	says(in("manager", "stack services echo"), "3/3")
	says(in("manager", "stack ps echo"), "echo_nginx.1", "echo_api.3")
	says(in("manager", "service ls"), "*:80->80/tcp")
	says(in("manager", "stack rm echo"), "Removing service echo_nginx")
}

// mysql starts a server whose data is in another container's volume.
func (f *fleet) mysql(machine, image string) {
	f.t.Helper()
	f.do(machine, "container run -d --rm --name mysql --volumes-from rows -e MYSQL_ALLOW_EMPTY_PASSWORD=yes -e MYSQL_DATABASE=shop "+image)
	f.eventually("the database on "+machine, func() string {
		if h := f.do(machine, "container inspect --format {{.State.Health.Status}} mysql"); h != "healthy" {
			return h
		}
		return ""
	})
}

// sql runs a query and returns its rows.
func (f *fleet) sql(machine, query string) string {
	f.t.Helper()
	return f.do(machine, "container exec mysql mysql -u root -N shop -e", query)
}
