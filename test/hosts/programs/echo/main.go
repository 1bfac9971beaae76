// Command echo is a web server for tests of the gateway. It answers on ports 80, 3000 and 8081 with the request as JSON.
//
//	/healthz  status 204 on port 8081 if the request has the header X-Probe, and otherwise 500
//	/verify   the contract of forwardauth: it admits the cookie session=ann, and redirects others
//	/hints    status 103 before the answer
package main

import (
	"cmp"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"strings"
)

func main() {
	failed := make(chan error)
	for _, port := range []string{"80", "3000", "8081"} {
		go func() {
			failed <- http.ListenAndServe(":"+port, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serve(w, r, port) }))
		}()
	}
	log.Fatal(<-failed)
}

func serve(w http.ResponseWriter, r *http.Request, port string) {
	status := http.StatusOK
	switch r.URL.Path {
	case "/healthz":
		if status = http.StatusInternalServerError; port == "8081" && r.Header.Get("X-Probe") != "" {
			status = http.StatusNoContent
		}
	case "/verify":
		if strings.Contains(r.Header.Get("Cookie"), "session=ann") {
			w.Header().Set("Remote-User", "ann")
			w.Header().Set("Remote-Secret", "not for the task")
		} else {
			w.Header().Set("Location", "https://login.test/")
			status = http.StatusFound
		}
	case "/hints":
		w.Header().Set("Link", "</style.css>; rel=preload")
		w.WriteHeader(http.StatusEarlyHints)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Powered-By", "echo")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]any{ // the client may be gone
		"Task": cmp.Or(os.Getenv("TASK"), "-"), "Port": port, "Method": r.Method, "Path": r.RequestURI, "Host": r.Host, "Header": r.Header,
	})
}
