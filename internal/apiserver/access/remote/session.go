package remote

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

// A session is a signed cookie. Managers store nothing about it, so each of them accepts it.
const (
	sessionCookie = "skep-session"
	sessionTime   = 12 * time.Hour
	pagePath      = "/ui/"
)

// setCookie sets a cookie of the dashboard. A negative age removes it. SameSite is Lax, because browsers would not send
// a Strict cookie when they return from an OpenID provider.
func setCookie(w http.ResponseWriter, name, value string, age time.Duration) {
	http.SetCookie(w, &http.Cookie{
		Name: name, Value: value, Path: pagePath, MaxAge: int(age.Seconds()), Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode,
	})
}

// startSession sets the session cookie of a client. It reports false if the client's access has ended.
func startSession(w http.ResponseWriter, v store.View, c *client, now time.Time) bool {
	c.Until = now.Add(sessionTime).Truncate(time.Second)
	key := c.currentKey(v, now)
	raw, err := json.Marshal(c)
	if key == nil || err != nil {
		return false
	}
	text := base64.RawURLEncoding.EncodeToString(raw)
	setCookie(w, sessionCookie, text+"."+sign(key, text), sessionTime)
	return true
}

// readSession returns the client of a request's session cookie, or nil if it has no valid one.
func readSession(v store.View, r *http.Request, now time.Time) *client {
	cookie, err := r.Cookie(sessionCookie)
	if err != nil {
		return nil
	}
	text, signature, _ := strings.Cut(cookie.Value, ".")
	var c client
	if raw, err := base64.RawURLEncoding.DecodeString(text); err != nil || json.Unmarshal(raw, &c) != nil || len(c.Grants) > maxGroups || c.Until.IsZero() {
		return nil
	}
	if c.key = c.currentKey(v, now); c.key == nil || !hmac.Equal([]byte(signature), []byte(sign(c.key, text))) {
		return nil
	}
	return &c
}

func sign(key []byte, text string) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// SignOut removes the session cookie of a browser.
func (s *Server) SignOut(w http.ResponseWriter) { setCookie(w, sessionCookie, "", -time.Second) }
