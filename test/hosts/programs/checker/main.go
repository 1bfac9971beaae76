// Command checker runs inside a container of TestNoStaleEndpoints. In a loop, it resolves the names of a service and of
// its tasks and connects to the service. It writes each answer, with its time, to a file as a line of JSON.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// Answer is one line of output. Times are in nanoseconds. Got holds addresses, or the task that
// answered a connection.
type Answer struct {
	Asked, Took int64
	Node, Kind  string
	Got         []string
	Err         string
}

// ask is one kind of probe of a service.
type ask struct {
	kind string
	ask  func(service string) ([]string, error)
}

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: checker NODE SERVICE FILE")
		os.Exit(2)
	}
	node, service := os.Args[1], os.Args[2]
	file, err := os.OpenFile(os.Args[3], os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	out := json.NewEncoder(file)
	var asks []ask
	for family, kind := range map[string]uint16{"": dns.TypeA, "6": dns.TypeAAAA} {
		asks = append(asks, []ask{
			{"name" + family, func(s string) ([]string, error) { return resolve(s, kind) }},
			{"tasks" + family, func(s string) ([]string, error) { return resolve("tasks."+s, kind) }},
			{"vip" + family, func(s string) ([]string, error) { return connect(s, kind) }},
		}...)
	}
	for range time.Tick(100 * time.Millisecond) {
		for _, a := range asks {
			start := time.Now()
			got, err := a.ask(service)
			line := Answer{Asked: start.UnixNano(), Took: int64(time.Since(start)), Node: node, Kind: a.kind, Got: got}
			if err != nil {
				line.Err = err.Error()
			}
			if err := out.Encode(line); err != nil {
				fmt.Fprintln(os.Stderr, err)
				os.Exit(1)
			}
		}
	}
}

// resolve queries the container's resolver once, without a cache.
func resolve(name string, kind uint16) ([]string, error) {
	c := dns.Client{Timeout: time.Second}
	a, _, err := c.Exchange(new(dns.Msg).SetQuestion(dns.Fqdn(name), kind), "127.0.0.11:53")
	if err != nil {
		return nil, err
	}
	if a.Rcode != dns.RcodeSuccess {
		return nil, fmt.Errorf("%s: %s", name, dns.RcodeToString[a.Rcode])
	}
	var got []string
	for _, rr := range a.Answer {
		switch x := rr.(type) {
		case *dns.A:
			got = append(got, x.A.String())
		case *dns.AAAA:
			got = append(got, x.AAAA.String())
		}
	}
	return got, nil
}

// connect asks skep/whoami which task it is.
func connect(service string, kind uint16) ([]string, error) {
	addrs, err := resolve(service, kind)
	if err != nil || len(addrs) == 0 {
		return nil, fmt.Errorf("no address: %v", err)
	}
	tr := &http.Transport{DisableKeepAlives: true, DialContext: (&net.Dialer{Timeout: time.Second}).DialContext}
	resp, err := (&http.Client{Timeout: time.Second, Transport: tr}).Get("http://" + net.JoinHostPort(addrs[0], "80") + "/")
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	_, rest, _ := strings.Cut(string(body), "\nTask: ")
	task, _, _ := strings.Cut(rest, "\n")
	return []string{task[strings.LastIndex(task, ".")+1:]}, nil
}
