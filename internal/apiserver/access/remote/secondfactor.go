package remote

import (
	"cmp"
	"encoding/base32"
	"net/http"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// secretSize is the number of bytes that RFC 4226 recommends. In base32 they need no padding.
const secretSize = 20

// keyURL returns what an authenticator app reads from a QR code.
func keyURL(host, name, secret string) string {
	raw, _ := base32.StdEncoding.DecodeString(secret) // BeginSecondFactor has encoded it

	// Generate fails only without an issuer or a name.
	key, _ := totp.Generate(totp.GenerateOpts{
		Issuer: "skep", AccountName: name + "@" + cmp.Or(host, "swarm"), Secret: raw, Period: uint(grants.CodePeriod.Seconds()),
	})

	return key.URL()
}

// BeginSecondFactor checks a password, and asks for the code with which ChangeSecondFactor sets up a second factor, or
// removes the one that the password has. A session neither helps nor is needed, so users without a role can do it too.
func (s *Server) BeginSecondFactor(r *http.Request, name, password string) (prompt *skepapi.CodeRequired, err error) {
	err = s.audited(r, func(v store.View, record *skepapi.Audited) error {
		g, err := s.checkPassword(r, v, record, name, password)
		if err != nil {
			return err
		}

		newSecret := ""
		if !store.AccountOf(v, g.ID).HasSecondFactor() {
			newSecret = base32.StdEncoding.EncodeToString(ident.RandomBytes(secretSize))
		}
		prompt = newProof(g, newSecret).prompt(v, r, nil)
		record.Client, record.Status = g.Name, http.StatusOK

		return nil
	})

	return prompt, err
}

// ChangeSecondFactor makes the change that BeginSecondFactor has begun, and reports whether the password now has a
// second factor. All sessions of the user end, and this browser gets a new one if the user has a role.
func (s *Server) ChangeSecondFactor(w http.ResponseWriter, r *http.Request, signedProof, code string) (isOn bool, err error) {
	detachConn(r)

	err = s.audited(r, func(v store.View, record *skepapi.Audited) error {
		p, g := readProof(v, signedProof)
		if g == nil {
			return errProofEnded
		}

		record.Object = g.Name
		isOn = p.NewSecret != ""
		if err := s.checkCode(r, v, p, grants.CodeUse{Code: code, NewSecret: p.NewSecret, Remove: !isOn}); err != nil {
			return err
		}

		record.Client, record.Status = g.Name, http.StatusOK
		record.Object = "second factor removed"
		if isOn {
			record.Object = "second factor set up"
		}

		if st, err := s.State(); err == nil { // otherwise the user signs in at another manager
			rememberBrowser(w, r, st.View(), g)
			startSession(w, st.View(), &client{Grants: []string{g.ID}}, time.Now())
		}

		return nil
	})

	return isOn, err
}

// LacksSecondFactor reports whether a request has the session of an admin whose password signs in by itself.
func (s *Server) LacksSecondFactor(r *http.Request) bool {
	st, err := s.State()
	if err != nil {
		return false
	}

	v := st.View()
	c := readSession(v, r, time.Now())
	if c == nil {
		return false
	}

	g := store.Grants.Get(v, c.Grants[0])
	isAdminWithPassword := g.Role == cluster.RoleAdmin && g.PasswordHash != nil

	return isAdminWithPassword && !store.AccountOf(v, g.ID).HasSecondFactor()
}
