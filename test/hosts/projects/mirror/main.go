// Command mirror serves packages to builds that have no internet. The images of images/official.sh expect it at
// 192.0.2.88, port 8088.
//
//	mirror ADDRESS FOLDER
//
// FOLDER has npm's cache in npm, Go's module cache in go, and a folder of wheels for each distribution in python.
// Each request is printed, so that a test can tell whether a build has installed anything.
package main

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: mirror ADDRESS FOLDER")
	}
	folder := os.Args[2]

	cache, err := readNPMCache(filepath.Join(folder, "npm", "_cacache"))
	if err != nil {
		log.Fatal(err)
	}

	mux := http.NewServeMux()
	mux.Handle("GET /npm/", http.StripPrefix("/npm", cache))
	mux.Handle("GET /go/", http.StripPrefix("/go", http.FileServer(http.Dir(filepath.Join(folder, "go", "cache", "download")))))
	mux.Handle("GET /python/", http.FileServer(http.Dir(folder)))

	logged := func(w http.ResponseWriter, r *http.Request) {
		fmt.Println(r.Method, r.URL.Path)
		mux.ServeHTTP(w, r)
	}
	server := http.Server{Addr: os.Args[1], Handler: http.HandlerFunc(logged), ReadHeaderTimeout: time.Minute}
	log.Fatal(server.ListenAndServe())
}

// npmCache has the responses that npm has stored, by the path of their URL.
type npmCache map[string]response

type response struct {
	origin string // the registry that has sent it
	file   string
	size   int64
}

// readNPMCache reads the index of the cache, whose lines are a checksum, a tab and an entry.
func readNPMCache(dir string) (npmCache, error) {
	buckets, err := filepath.Glob(filepath.Join(dir, "index-v5", "*", "*", "*"))
	if err != nil {
		return nil, err
	}

	cache := npmCache{}
	for _, bucket := range buckets {
		text, err := os.ReadFile(bucket)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			_, entry, _ := strings.Cut(line, "\t")
			cache.add(dir, entry)
		}
	}

	return cache, nil
}

// add adds an entry of the index, unless it is something other than a stored response.
func (c npmCache) add(dir, line string) {
	var entry struct {
		Integrity string
		Size      int64
		Metadata  struct{ URL string }
	}
	if json.Unmarshal([]byte(line), &entry) != nil {
		return
	}

	source, err := url.Parse(entry.Metadata.URL)
	if err != nil {
		return
	}

	algorithm, encoded, _ := strings.Cut(entry.Integrity, "-")
	sum, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || len(sum) < 3 {
		return
	}

	// A package's list of versions has a short and a full form. The full one suits all clients.
	if entry.Size > c[source.Path].size {
		name := hex.EncodeToString(sum)
		file := filepath.Join(dir, "content-v2", algorithm, name[:2], name[2:4], name[4:])
		c[source.Path] = response{origin: source.Scheme + "://" + source.Host, file: file, size: entry.Size}
	}
}

func (c npmCache) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	stored := c[r.URL.Path]
	body, err := os.ReadFile(stored.file)
	if err != nil {
		http.NotFound(w, r)
		return
	}

	if !strings.HasSuffix(r.URL.Path, ".tgz") {
		w.Header().Set("Content-Type", "application/json")
		body = bytes.ReplaceAll(body, []byte(stored.origin), []byte("http://"+r.Host+"/npm"))
	}
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
}
