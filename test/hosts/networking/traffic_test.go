//go:build root

package networking

import (
	"bufio"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestServiceTraffic tests the options that control which clients reach a service's tasks, and at
// which addresses.
func TestServiceTraffic(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1", "w2")
	f.Swarm([]string{"m1"}, []string{"w1", "w2"})
	f.Load("busybox", "m1", "w1", "w2")

	t.Run("unready", func(t *testing.T) { checkUnready(f.In(t)) })
	t.Run("published", func(t *testing.T) { checkRestrictedPorts(f.In(t)) })
	t.Run("chosen", func(t *testing.T) { checkStaticVIP(f.In(t)) })
	t.Run("canary", func(t *testing.T) { checkCanary(f.In(t)) })
	t.Run("proxied", func(t *testing.T) { checkProxyProtocol(f.In(t)) })
	t.Run("floating", func(t *testing.T) { checkFloatingIP(f.In(t)) })
}

// checkUnready checks that an unhealthy task gets no connections from any node, is not replaced,
// and gets connections again once it is healthy.
func checkUnready(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name moody --replicas 2 --publish 8080:80 --unready-grace 10m --hostname {{.Task.Slot}} --health-cmd", "test ! -e /tmp/sick",
		"--health-interval", "500ms", "--stop-grace-period", "0s", "--health-retries", "2", "busybox", "sh", "-c", "mkdir /www; hostname >/www/index.html; exec httpd -f -h /www")
	tasks := f.Running("m1", "moody", 2)
	answering := func(want string) {
		f.T.Helper()
		f.Eventually("slots "+want+" answer", func() string {
			seen := map[string]bool{}
			for range 20 {
				for _, m := range []string{"m1", "w1", "w2"} {
					slot, err := webclient.Get(f.IP(m) + ":8080")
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
		if strings.HasPrefix(x.Name, "moody.1") {
			f.Do(x.Node, "exec "+f.Container(x)+" touch /tmp/sick")
			answering("false true")
			for _, y := range f.Tasks("m1", "moody", "desired-state=running") {
				if y.ID == x.ID && !strings.Contains(y.Err, "unhealthy container: it gets no connections") {
					f.T.Errorf("service ps says %+v", y)
				}
			}
			f.Do(x.Node, "exec "+f.Container(x)+" rm /tmp/sick")
			answering("true true")
		}
	}
	if now := f.Running("m1", "moody", 2); now[0].ID != tasks[0].ID || now[1].ID != tasks[1].ID {
		f.T.Errorf("tasks were replaced: %+v, then %+v", tasks, now)
	}
	f.Do("m1", "service rm moody")
}

// curlFrom sends an HTTP request to addr from one of the machines.
func curlFrom(f *fleet.Fleet, machine, addr string) (map[string]string, string) {
	f.T.Helper()
	r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", machine, "curl", "-sS", "--max-time", "3", "http://"+addr+"/")
	return webclient.ParseWhoami(r.Out), r.Err
}

// checkRestrictedPorts tests ports that are published on one address only, or to some clients only.
func checkRestrictedPorts(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name one -p "+f.IP("w1")+":8081:80 skep/whoami")
	f.Do("m1", "service create --detach --name two -p "+f.IP("w2")+":8081:80 skep/whoami")
	f.Refused(1, "port '8081' is already in use by service", "m1", "service create --detach -p 8081:80 skep/whoami")
	f.Do("m1", "service create --detach --name few -p 8082:80 --publish-sources "+f.IP("w2")+" skep/whoami")
	f.Do("m1", "service create --detach --name near --constraint node.hostname==w1 -p ip=127.0.0.1,published=8083,target=80,mode=host skep/whoami")
	f.Do("m1", "service create --detach --name close --constraint node.hostname==w1 --publish-sources "+f.IP("w2")+" -p published=8089,target=80,mode=host skep/whoami")
	for _, s := range []string{"one", "two", "few", "near", "close"} {
		f.Running("m1", s, 1)
	}
	check := func() string {
		for _, c := range []struct{ from, at, want string }{
			{"m1", f.IP("w1") + ":8081", "one"},
			{"w1", f.IP("w2") + ":8081", "two"},
			{"w1", f.IP("m1") + ":8081", ""},
			{"w1", "127.0.0.1:8081", ""},
			{"w2", f.IP("m1") + ":8082", "few"},
			{"w1", f.IP("m1") + ":8082", ""},
			{"w1", "127.0.0.1:8083", "near"},
			{"m1", f.IP("w1") + ":8083", ""},
			{"w2", f.IP("w1") + ":8089", "close"},
			{"m1", f.IP("w1") + ":8089", ""},
		} {
			if a, err := curlFrom(f, c.from, c.at); a["Service"] != c.want {
				return fmt.Sprintf("%s from %s: %q %s, want %q", c.at, c.from, a["Service"], err, c.want)
			}
		}
		return ""
	}
	f.Eventually("each answers where it should", check)
	f.Do("m1", "service update --detach --publish-add "+f.IP("m1")+":8081:80 --publish-sources "+f.IP("w1")+" one")
	f.Eventually("once more is said", func() string {
		if a, err := curlFrom(f, "w1", f.IP("m1")+":8081"); a["Service"] != "one" {
			return err
		}
		if a, _ := curlFrom(f, "m1", f.IP("w1")+":8081"); a["Service"] != "" {
			return "who is not among the sources still connects"
		}
		return ""
	})
	f.Refused(1, "skep.publish.address", "m1", "service create --detach --label skep.publish.address=nowhere -p 8084:80 skep/whoami")
	f.Do("m1", "service rm one two few near close")
}

// checkStaticVIP checks that a service gets the virtual IP that the user requests.
func checkStaticVIP(f *fleet.Fleet) {
	f.Do("m1", "network create -d overlay --attachable --subnet 10.77.0.0/24 app")
	f.Do("m1", "service create --detach --name fixed --network app --ip 10.77.0.50 --replicas 2 skep/whoami")
	f.Running("m1", "fixed", 2)
	for _, m := range []string{"m1", "w2"} {
		f.Eventually("it answers at its address on "+m, func() string {
			r := f.Try(m, "run --rm --network app busybox sh -c", "nslookup fixed; timeout 3 wget -q -O - http://10.77.0.50/")
			if a := webclient.ParseWhoami(r.Out); a["Service"] != "fixed" || !strings.Contains(r.Out, "Address: 10.77.0.50") {
				return r.Out + r.Err
			}
			return ""
		})
	}
	f.Do("m1", "service create --detach --name own --network app --ip 10.77.0.60 --endpoint-mode dnsrr --restart-delay 1s skep/whoami")
	for range 2 {
		x := f.Running("m1", "own", 1)[0]
		f.Eventually("its one task has the address", func() string {
			r := f.Try("m1", "run --rm --network app busybox sh -c", "nslookup own; timeout 3 wget -q -O - http://10.77.0.60/")
			if a := webclient.ParseWhoami(r.Out); a["Service"] != "own" || !strings.Contains(r.Out, "Address: 10.77.0.60") {
				return r.Out + r.Err
			}
			return ""
		})
		f.Do(x.Node, "rm -f "+f.Container(x)) // its replacement gets the same address
		f.Eventually("there is another task", func() string {
			if now := f.Tasks("m1", "own", "desired-state=running"); len(now) != 1 || now[0].ID == x.ID {
				return fmt.Sprint(now)
			}
			return ""
		})
	}
	f.Refused(1, "none of the service's networks", "m1", "service create --detach --network app --ip 10.78.0.50 skep/whoami")
	f.Do("m1", "service rm fixed own")
}

// checkCanary checks that a new service gets its weighted share of another's connections on every
// node, up to all of them. It also checks that source affinity pins a client to one task.
func checkCanary(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name old --replicas 3 -p 8085:80 skep/whoami")
	f.Do("m1", "service create --detach --name new --replicas 2 --weight old=20 skep/whoami")
	f.Running("m1", "old", 3)
	f.Running("m1", "new", 2)
	nodes := []string{f.IP("m1"), f.IP("w1"), f.IP("w2")}
	count := func(what string) map[string]int {
		by := map[string]int{}
		for i := range 300 {
			a, err := webclient.AskWithin(webclient.GaveUp, "tcp", nodes[i%3], 8085)
			if err != nil {
				f.T.Fatal(err)
			}
			by[a[what]]++
		}
		return by
	}
	f.Eventually("all tasks take part", func() string {
		if by := count("Task"); len(by) != 5 {
			return fmt.Sprint(by)
		}
		return ""
	})
	if by := count("Service"); by["new"] < 25 || by["new"] > 95 { // 60 expected, within five standard deviations
		f.T.Errorf("of 300 requests went %v; 20 in 100 are the new one's", by)
	}
	f.Do("m1", "service update --detach --affinity source old")
	f.Eventually("one client has one task, through every node", func() string {
		if by := count("Task"); len(by) != 1 {
			return fmt.Sprint(by)
		}
		return ""
	})
	f.Do("m1", "service update --detach --affinity= old")
	f.Do("m1", "service update --detach --weight old=100 new")
	f.Eventually("the new one has all", func() string {
		if by := count("Service"); by["old"] != 0 {
			return fmt.Sprint(by)
		}
		return ""
	})
	f.Do("m1", "service rm old new")
}

// checkFloatingIP checks that a floating IP moves to another node soon after its node loses power,
// and does not move back when that node returns.
func checkFloatingIP(f *fleet.Fleet) {
	four := netip.MustParseAddr(f.IP("m1")).As4()
	four[3] = 250
	at := netip.AddrFrom4(four).String()
	f.Do("m1", "node update --availability drain m1") // keeps the IP off the only manager, which must not be killed
	f.Do("m1", "service create --detach --name moving --constraint node.hostname==m1 -p 8086:80 --publish-float "+at+" skep/whoami")
	f.Do("m1", "node update --availability active m1")
	f.Running("m1", "moving", 1)
	holder := func(not string) (who string) {
		f.T.Helper()
		f.Eventually("one node has "+at, func() string {
			var have []string
			for _, m := range []string{"m1", "w1", "w2"} {
				if m != not && f.Inside(m, "ip -o address show to "+at) != "" {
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
		if a, err := webclient.AskAddr("tcp", at, 8086); err != nil || a["Service"] != "moving" {
			return fmt.Sprint(a, err)
		}
		return ""
	}
	first := holder("")
	f.Eventually("it answers", answers)
	if a, err := webclient.Ask(f, "tcp", "m1", 8086); err == nil {
		f.T.Errorf("the port answers at a node's own address: %v", a)
	}
	f.Skep("machine", "kill", first)
	lost := time.Now()
	for {
		c, err := net.DialTimeout("tcp", at+":8086", 100*time.Millisecond)
		if err == nil {
			_ = c.Close()
			break
		}
		if time.Since(lost) > fleet.Patience {
			f.T.Fatalf("nobody answers in the place of a lost node: %v", err)
		}
	}
	f.T.Logf("%s was held by another node %s after its own was lost", at, time.Since(lost).Round(time.Millisecond))
	f.Eventually("it answers there", answers)
	second := holder(first)
	f.Skep("machine", "start", first)
	f.Eventually("the lost node is back", func() string {
		if r := f.Try("m1", "node ls --format {{.Hostname}}={{.Status}}"); !strings.Contains(r.Out, first+"=Ready") {
			return r.Out + r.Err
		}
		return ""
	})
	if now := holder(""); now != second {
		f.T.Errorf("%s went on from %s to %s when %s was back", at, second, now, first)
	}
	f.Do("m1", "service update --detach --constraint-rm node.hostname==m1 moving") // m1 may be drained next
	f.Do("m1", "node update --availability drain "+second)
	f.Eventually("it leaves a drained node", func() string {
		if holder("") == second {
			return "it is there"
		}
		return answers()
	})
	f.Do("m1", "node update --availability active "+second)
	f.Do("m1", "service rm moving")
	f.Eventually("it goes with its service", func() string {
		return f.Inside("m1", "ip -o address show to "+at) + f.Inside(first, "ip -o address show to "+at)
	})
}

// checkProxyProtocol checks that a task learns the client's and the node's address through the
// PROXY protocol.
func checkProxyProtocol(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name told --publish-proxy v1 -p 8087:80 busybox nc -ll -p 80 -e cat") // echoes its input
	f.Running("m1", "told", 1)
	for _, m := range []string{"m1", "w1", "w2"} {
		f.Eventually("it hears of clients through "+m, func() string {
			c, err := net.DialTimeout("tcp", f.IP(m)+":8087", 2*time.Second)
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
	f.Do("m1", "service rm told")
}
