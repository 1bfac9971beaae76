package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

const (
	// minPassword is the minimum length of a password, because any host on the network can try to guess it.
	minPassword = 24
	maxPassword = 1 << 10
	maxLogins   = 1000
)

// logins stores the passwords of clients that have no node certificate. A node registers a password by sending
// it together with its certificate, as its daemon does for docker login. So only clients with access to a
// node's daemon can log in.
type logins struct {
	file string
	log  *slog.Logger

	mu    sync.Mutex
	known []string // hashes, the oldest first; guarded by mu
}

// loadLogins returns the logins that an earlier process has stored in dir. It removes those that were
// registered under another CA than ca.
func loadLogins(dir string, ca []byte, log *slog.Logger) (*logins, error) {
	sum := sha256.Sum256(ca)
	l := &logins{file: filepath.Join(dir, ".logins-"+hex.EncodeToString(sum[:8])), log: log}
	all, err := filepath.Glob(filepath.Join(dir, ".logins-*"))
	if err != nil {
		return nil, err
	}
	for _, f := range all {
		if f != l.file {
			err = errors.Join(err, os.Remove(f))
		}
	}
	stored, errRead := os.ReadFile(l.file)
	if errRead != nil && !errors.Is(errRead, fs.ErrNotExist) {
		return nil, errors.Join(err, errRead)
	}
	l.known = strings.Fields(string(stored))
	return l, err
}

// hash returns the stored form of a login. A fast hash is enough, because passwords are long.
func hash(user, password string) string {
	sum := sha256.Sum256([]byte(user + "\x00" + password))
	return hex.EncodeToString(sum[:])
}

func (l *logins) knows(user, password string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Contains(l.known, hash(user, password))
}

// add stores a login. If there are maxLogins already, the oldest is dropped.
func (l *logins) add(user, password string) error {
	if n := len(password); n < minPassword || n > maxPassword {
		return fmt.Errorf("a password for this registry has %d to %d characters; skep registry login makes one", minPassword, maxPassword)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	h := hash(user, password)
	if slices.Contains(l.known, h) {
		return nil
	}
	next := append(slices.Clone(l.known[max(0, len(l.known)+1-maxLogins):]), h)
	var text bytes.Buffer
	for _, h := range next {
		fmt.Fprintln(&text, h)
	}
	err := os.WriteFile(l.file+"~", text.Bytes(), 0o600)
	if err == nil {
		err = os.Rename(l.file+"~", l.file)
	}
	if err != nil {
		l.log.Error("cannot store a login", "err", err)
		return errors.New("the registry cannot store the password")
	}
	l.known = next
	return nil
}

// guard passes requests with a node's certificate or a known password to next. At /v2/, where clients check
// whether they must log in, nodes need a password too.
func (l *logins) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, hasAuth := r.BasicAuth()
		isNode := r.TLS != nil && len(r.TLS.VerifiedChains) > 0
		message := "authentication required"
		switch {
		case isNode && strings.Trim(r.URL.Path, "/") != "v2", hasAuth && l.knows(user, password):
			next.ServeHTTP(w, r)
			return
		case isNode && hasAuth:
			err := l.add(user, password)
			if err == nil {
				next.ServeHTTP(w, r)
				return
			}
			message = err.Error()
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="skep registry"`)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusUnauthorized)
		fmt.Fprintf(w, `{"errors":[{"code":"UNAUTHORIZED","message":%q}]}`+"\n", message)
	})
}
