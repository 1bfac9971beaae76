// Command managedplugin is the program of the tests' managed plugins. With the argument csi it is csitest's plugin, and
// otherwise one for logs and volumes. It keeps what tests look at in /shared.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/skep-dev/skep/internal/node/volume/csi/csitest"
)

const socket = "/run/docker/plugins/test.sock"

func main() {
	if token := os.Getenv("TOKEN"); token == "wrong" {
		fmt.Println("the token is not valid:", token)
		os.Exit(7)
	}
	host, _ := os.Hostname()
	if len(os.Args) > 1 && os.Args[1] == "csi" {
		if _, err := (&csitest.Plugin{Root: "/shared/csi", Node: host}).Serve(socket); err != nil {
			log.Fatal(err)
		}
	} else {
		l, err := net.Listen("unix", socket) // fails if an earlier process has left its socket
		if err != nil {
			log.Fatal(err)
		}
		serveLogs(host)
		serveVolumes()
		go func() { log.Fatal(http.Serve(l, nil)) }()
	}
	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM)
	<-end
}

// request has the fields of all calls.
type request struct {
	Name, File string
	Info       struct {
		ContainerName string
		Config        map[string]string
	}
}

func handle(method string, do func(request) (any, error)) {
	http.HandleFunc("POST /"+method, func(w http.ResponseWriter, r *http.Request) {
		var req request
		_ = json.NewDecoder(r.Body).Decode(&req) // some calls have no body
		answer, err := do(req)
		if err != nil {
			answer = map[string]string{"Err": err.Error()}
		}
		_ = json.NewEncoder(w).Encode(answer)
	})
}
