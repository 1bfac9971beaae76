package hosts

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// TestServiceTraffic tests the options that control which clients reach a service's tasks, and at
// which addresses.
func TestServiceTraffic(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1", "w2")
	f.swarm([]string{"m1"}, []string{"w1", "w2"})
	f.load("busybox", "m1", "w1", "w2")

	t.Run("unready", func(t *testing.T) { f.in(t).checkUnready() })
	t.Run("published", func(t *testing.T) { f.in(t).checkRestrictedPorts() })
	t.Run("chosen", func(t *testing.T) { f.in(t).checkStaticVIP() })
	t.Run("canary", func(t *testing.T) { f.in(t).checkCanary() })
	t.Run("proxied", func(t *testing.T) { f.in(t).checkProxyProtocol() })
	t.Run("floating", func(t *testing.T) { f.in(t).checkFloatingIP() })
}

// get returns the trimmed body of an HTTP GET of addr.
func get(addr string) (string, error) {
	client := &http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + addr + "/")
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return strings.TrimSpace(string(b)), err
}

// checkUnready checks that an unhealthy task gets no connections from any node, is not replaced,
// and gets connections again once it is healthy.
func (f *fleet) checkUnready() {
	f.do("m1", "service create --detach --name moody --replicas 2 --publish 8080:80 --unready-grace 10m --hostname {{.Task.Slot}} --health-cmd", "test ! -e /tmp/sick",
		"--health-interval", "200ms", "--health-retries", "2", "busybox", "sh", "-c", "mkdir /www; hostname >/www/index.html; exec httpd -f -h /www")
	tasks := f.running("m1", "moody", 2)
	answering := func(want string) {
		f.t.Helper()
		f.eventually("slots "+want+" answer", func() string {
			seen := map[string]bool{}
			for range 20 {
				for _, m := range []string{"m1", "w1", "w2"} {
					slot, err := get(f.ip(m) + ":8080")
					if err != nil {
						return err.Error()
					}
					seen[slot] = true
				}
			}
			if got := fmt.Sprint(seen["1"], seen["2"]); got != want {
				return got
			}
			return ""
		})
	}
	answering("true true")
	for _, x := range tasks {
		if strings.HasPrefix(x.name, "moody.1") {
			f.do(x.node, "exec "+f.container(x)+" touch /tmp/sick")
			answering("false true")
			for _, y := range f.tasks("m1", "moody", "desired-state=running") {
				if y.id == x.id && !strings.Contains(y.err, "unhealthy container: it gets no connections") {
					f.t.Errorf("service ps says %+v", y)
				}
			}
			f.do(x.node, "exec "+f.container(x)+" rm /tmp/sick")
			answering("true true")
		}
	}
	if now := f.running("m1", "moody", 2); now[0].id != tasks[0].id || now[1].id != tasks[1].id {
		f.t.Errorf("tasks were replaced: %+v, then %+v", tasks, now)
	}
	f.do("m1", "service rm moody")
}

// curlFrom sends an HTTP request to addr from one of the machines.
func (f *fleet) curlFrom(machine, addr string) (map[string]string, string) {
	f.t.Helper()
	r := f.exec(nil, skepBin(), "machine", "ssh", machine, "curl", "-sS", "--max-time", "3", "http://"+addr+"/")
	return answer(r.out), r.err
}

// checkRestrictedPorts tests ports that are published on one address only, or to some clients only.
func (f *fleet) checkRestrictedPorts() {
	f.do("m1", "service create --detach --name one -p "+f.ip("w1")+":8081:80 skep/whoami")
	f.do("m1", "service create --detach --name two -p "+f.ip("w2")+":8081:80 skep/whoami")
	f.refused(1, "port '8081' is already in use by service", "m1", "service create --detach -p 8081:80 skep/whoami")
	f.do("m1", "service create --detach --name few -p 8082:80 --publish-sources "+f.ip("w2")+" skep/whoami")
	f.do("m1", "service create --detach --name near --constraint node.hostname==w1 -p ip=127.0.0.1,published=8083,target=80,mode=host skep/whoami")
	f.do("m1", "service create --detach --name close --constraint node.hostname==w1 --publish-sources "+f.ip("w2")+" -p published=8089,target=80,mode=host skep/whoami")
	for _, s := range []string{"one", "two", "few", "near", "close"} {
		f.running("m1", s, 1)
	}
	check := func() string {
		for _, c := range []struct{ from, at, want string }{
			{"m1", f.ip("w1") + ":8081", "one"},
			{"w1", f.ip("w2") + ":8081", "two"},
			{"w1", f.ip("m1") + ":8081", ""},
			{"w1", "127.0.0.1:8081", ""},
			{"w2", f.ip("m1") + ":8082", "few"},
			{"w1", f.ip("m1") + ":8082", ""},
			{"w1", "127.0.0.1:8083", "near"},
			{"m1", f.ip("w1") + ":8083", ""},
			{"w2", f.ip("w1") + ":8089", "close"},
			{"m1", f.ip("w1") + ":8089", ""},
		} {
			if a, err := f.curlFrom(c.from, c.at); a["Service"] != c.want {
				return fmt.Sprintf("%s from %s: %q %s, want %q", c.at, c.from, a["Service"], err, c.want)
			}
		}
		return ""
	}
	f.eventually("each answers where it should", check)
	f.do("m1", "service update --detach --publish-add "+f.ip("m1")+":8081:80 --publish-sources "+f.ip("w1")+" one")
	f.eventually("once more is said", func() string {
		if a, err := f.curlFrom("w1", f.ip("m1")+":8081"); a["Service"] != "one" {
			return err
		}
		if a, _ := f.curlFrom("m1", f.ip("w1")+":8081"); a["Service"] != "" {
			return "who is not among the sources still connects"
		}
		return ""
	})
	f.refused(1, "skep.publish.address", "m1", "service create --detach --label skep.publish.address=nowhere -p 8084:80 skep/whoami")
	f.do("m1", "service rm one two few near close")
}

// checkStaticVIP checks that a service gets the virtual IP that the user requests.
func (f *fleet) checkStaticVIP() {
	f.do("m1", "network create -d overlay --attachable --subnet 10.77.0.0/24 app")
	f.do("m1", "service create --detach --name fixed --network app --ip 10.77.0.50 --replicas 2 skep/whoami")
	f.running("m1", "fixed", 2)
	for _, m := range []string{"m1", "w2"} {
		f.eventually("it answers at its address on "+m, func() string {
			r := f.try(m, "run --rm --network app busybox sh -c", "nslookup fixed; timeout 3 wget -q -O - http://10.77.0.50/")
			if a := answer(r.out); a["Service"] != "fixed" || !strings.Contains(r.out, "Address: 10.77.0.50") {
				return r.out + r.err
			}
			return ""
		})
	}
	f.do("m1", "service create --detach --name own --network app --ip 10.77.0.60 --endpoint-mode dnsrr skep/whoami")
	for range 2 {
		x := f.running("m1", "own", 1)[0]
		f.eventually("its one task has the address", func() string {
			r := f.try("m1", "run --rm --network app busybox sh -c", "nslookup own; timeout 3 wget -q -O - http://10.77.0.60/")
			if a := answer(r.out); a["Service"] != "own" || !strings.Contains(r.out, "Address: 10.77.0.60") {
				return r.out + r.err
			}
			return ""
		})
		f.do(x.node, "rm -f "+f.container(x)) // its replacement gets the same address
		f.eventually("there is another task", func() string {
			if now := f.tasks("m1", "own", "desired-state=running"); len(now) != 1 || now[0].id == x.id {
				return fmt.Sprint(now)
			}
			return ""
		})
	}
	f.refused(1, "none of the service's networks", "m1", "service create --detach --network app --ip 10.78.0.50 skep/whoami")
	f.do("m1", "service rm fixed own")
}

// checkCanary checks that a new service gets its weighted share of another's connections on every
// node, up to all of them. It also checks that source affinity pins a client to one task.
func (f *fleet) checkCanary() {
	f.do("m1", "service create --detach --name old --replicas 3 -p 8085:80 skep/whoami")
	f.do("m1", "service create --detach --name new --replicas 2 --weight old=20 skep/whoami")
	f.running("m1", "old", 3)
	f.running("m1", "new", 2)
	nodes := []string{f.ip("m1"), f.ip("w1"), f.ip("w2")}
	count := func(what string) map[string]int {
		by := map[string]int{}
		for i := range 300 {
			a, err := askWithin(gaveUp, "tcp", nodes[i%3], 8085)
			if err != nil {
				f.t.Fatal(err)
			}
			by[a[what]]++
		}
		return by
	}
	f.eventually("all tasks take part", func() string {
		if by := count("Task"); len(by) != 5 {
			return fmt.Sprint(by)
		}
		return ""
	})
	if by := count("Service"); by["new"] < 25 || by["new"] > 95 { // 60 expected, within five standard deviations
		f.t.Errorf("of 300 requests went %v; 20 in 100 are the new one's", by)
	}
	f.do("m1", "service update --detach --affinity source old")
	f.eventually("one client has one task, through every node", func() string {
		if by := count("Task"); len(by) != 1 {
			return fmt.Sprint(by)
		}
		return ""
	})
	f.do("m1", "service update --detach --affinity= old")
	f.do("m1", "service update --detach --weight old=100 new")
	f.eventually("the new one has all", func() string {
		if by := count("Service"); by["old"] != 0 {
			return fmt.Sprint(by)
		}
		return ""
	})
	f.do("m1", "service rm old new")
}

// checkFloatingIP checks that a floating IP moves to another node soon after its node loses power,
// and does not move back when that node returns.
func (f *fleet) checkFloatingIP() {
	four := netip.MustParseAddr(f.ip("m1")).As4()
	four[3] = 250
	at := netip.AddrFrom4(four).String()
	f.do("m1", "node update --availability drain m1") // keeps the IP off the only manager, which must not be killed
	f.do("m1", "service create --detach --name moving --constraint node.hostname==m1 -p 8086:80 --publish-float "+at+" skep/whoami")
	f.do("m1", "node update --availability active m1")
	f.running("m1", "moving", 1)
	holder := func(not string) (who string) {
		f.t.Helper()
		f.eventually("one node has "+at, func() string {
			var have []string
			for _, m := range []string{"m1", "w1", "w2"} {
				if m != not && f.inside(m, "ip -o address show to "+at) != "" {
					have = append(have, m)
				}
			}
			if len(have) != 1 {
				return fmt.Sprint(have)
			}
			who = have[0]
			return ""
		})
		return who
	}
	answers := func() string {
		if a, err := askAddr("tcp", at, 8086); err != nil || a["Service"] != "moving" {
			return fmt.Sprint(a, err)
		}
		return ""
	}
	first := holder("")
	f.eventually("it answers", answers)
	if a, err := f.ask("tcp", "m1", 8086); err == nil {
		f.t.Errorf("the port answers at a node's own address: %v", a)
	}
	f.skep("machine", "kill", first)
	lost := time.Now()
	for {
		c, err := net.DialTimeout("tcp", at+":8086", 100*time.Millisecond)
		if err == nil {
			_ = c.Close()
			break
		}
		if time.Since(lost) > patience {
			f.t.Fatalf("nobody answers in the place of a lost node: %v", err)
		}
	}
	f.t.Logf("%s was held by another node %s after its own was lost", at, time.Since(lost).Round(time.Millisecond))
	f.eventually("it answers there", answers)
	second := holder(first)
	f.skep("machine", "start", first)
	f.eventually("the lost node is back", func() string {
		if r := f.try("m1", "node ls --format {{.Hostname}}={{.Status}}"); !strings.Contains(r.out, first+"=Ready") {
			return r.out + r.err
		}
		return ""
	})
	if now := holder(""); now != second {
		f.t.Errorf("%s went on from %s to %s when %s was back", at, second, now, first)
	}
	f.do("m1", "service update --detach --constraint-rm node.hostname==m1 moving") // m1 may be drained next
	f.do("m1", "node update --availability drain "+second)
	f.eventually("it leaves a drained node", func() string {
		if holder("") == second {
			return "it is there"
		}
		return answers()
	})
	f.do("m1", "node update --availability active "+second)
	f.do("m1", "service rm moving")
	f.eventually("it goes with its service", func() string {
		return f.inside("m1", "ip -o address show to "+at) + f.inside(first, "ip -o address show to "+at)
	})
}

// checkProxyProtocol checks that a task learns the client's and the node's address through the
// PROXY protocol.
func (f *fleet) checkProxyProtocol() {
	f.do("m1", "service create --detach --name told --publish-proxy v1 -p 8087:80 busybox nc -ll -p 80 -e cat") // echoes its input
	f.running("m1", "told", 1)
	for _, m := range []string{"m1", "w1", "w2"} {
		f.eventually("it hears of clients through "+m, func() string {
			c, err := net.DialTimeout("tcp", f.ip(m)+":8087", 2*time.Second)
			if err != nil {
				return err.Error()
			}
			defer c.Close()
			_ = c.SetDeadline(time.Now().Add(2 * time.Second))
			said, err := bufio.NewReader(c).ReadString('\n')
			me, at := c.LocalAddr().(*net.TCPAddr), c.RemoteAddr().(*net.TCPAddr)
			if want := fmt.Sprintf("PROXY TCP4 %s %s %d %d\r\n", me.IP, at.IP, me.Port, at.Port); said != want {
				return fmt.Sprintf("%q, %v; want %q", said, err, want)
			}
			return ""
		})
	}
	f.do("m1", "service rm told")
}
