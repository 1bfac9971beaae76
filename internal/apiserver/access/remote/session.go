package remote

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// A session is a signed cookie, which each manager accepts. Managers store it only once it is signed out.
const (
	sessionCookie = "__Host-skep-session"
	sessionTime   = 12 * time.Hour
	pagePath      = "/ui/"
)

// setCookie sets a cookie of the dashboard. A negative age removes it. Names begin with __Host-, so that browsers let no
// other host set them, and that prefix needs the path /. SameSite is Lax, because browsers would not send a Strict cookie
// when they return from an OpenID provider.
func setCookie(w http.ResponseWriter, name, value string, age time.Duration) {
	http.SetCookie(w, &http.Cookie{
		Name: name, Value: value, Path: "/", MaxAge: int(age.Seconds()), Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode,
	})
}

// startSession sets the session cookie of a client. It reports false if the client's access has ended.
func startSession(w http.ResponseWriter, v store.View, c *client, now time.Time) bool {
	c.Session = rand.Text()
	c.Until = now.Add(sessionTime).Truncate(time.Second)

	key := c.currentKey(v, now)
	if key == nil {
		return false
	}

	setCookie(w, sessionCookie, encodeSigned(key, c), sessionTime)
	return true
}

// readSession returns the client of a request's session cookie, or nil if it has no valid one.
func readSession(v store.View, r *http.Request, now time.Time) *client {
	cookie, err := r.Cookie(sessionCookie)
	if err != nil {
		return nil
	}

	var c client
	text, signature := decodeSigned(cookie.Value, &c)
	if len(c.Grants) > maxGroups || c.Until.IsZero() {
		return nil
	}

	c.key = c.currentKey(v, now)
	if c.key == nil || !hmac.Equal([]byte(signature), []byte(sign(c.key, text))) {
		return nil
	}

	return &c
}

// encodeSigned returns a value as text with a signature.
func encodeSigned(key []byte, value any) string {
	raw, _ := json.Marshal(value) // callers have only strings and times
	text := base64.RawURLEncoding.EncodeToString(raw)

	return text + "." + sign(key, text)
}

// decodeSigned reverses encodeSigned. The caller checks the signature, since the key depends on the value.
func decodeSigned(signed string, value any) (text, signature string) {
	text, signature, _ = strings.Cut(signed, ".")

	raw, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || json.Unmarshal(raw, value) != nil {
		return "", ""
	}

	return text, signature
}

func sign(key []byte, text string) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// signOutTime limits the wait for the leader.
const signOutTime = 20 * time.Second

// SignOut ends the session of a browser on all managers, which close its streams and terminals. The cookie is removed
// even if that fails.
func (s *Server) SignOut(w http.ResponseWriter, r *http.Request) error {
	setCookie(w, sessionCookie, "", -time.Second)

	st, err := s.State()
	if err != nil {
		return err
	}

	v := st.View()
	c := readSession(v, r, time.Now())
	if c == nil {
		return nil
	}

	record := skepapi.Audited{Client: c.identity(v).Name, From: r.RemoteAddr, Method: r.Method, Path: r.URL.Path, Status: http.StatusSeeOther}
	if err = s.endSession(r, c); err != nil {
		record.Status, record.Error = http.StatusServiceUnavailable, fmt.Sprintf("%.300s", err)
	}
	record.Time = time.Now().UTC()
	s.Audit(record)

	return err
}

func (s *Server) endSession(r *http.Request, c *client) error {
	accounts, err := s.Accounts()
	if err != nil {
		return err
	}

	// The user may close the browser at once.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), signOutTime)
	defer cancel()

	detachConn(r)
	return accounts.SignOut(ctx, c.Grants[0], cluster.Session{ID: c.Session, Until: c.Until})
}

// detachConn keeps the connection of a request open when the request ends its own session.
func detachConn(r *http.Request) {
	if conn, ok := access.PeerOf(r.Context()).Conn.(*listeners.Conn); ok {
		conn.Use(nil)
	}
}
