package remote

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/crypto/bcrypt"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/workfactor"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

var (
	errWrongPassword = errdefs.ErrUnauthenticated.WithMessage("the name or the password is wrong")
	errWrongCode     = errdefs.ErrUnauthenticated.WithMessage("the code is wrong, or was used before")
	errProofEnded    = errdefs.ErrUnauthenticated.WithMessage("this sign-in has expired: enter the password again")
)

// userCheck returns the grant of a user whose credentials are complete. It may add to the audit record.
type userCheck func(store.View, *skepapi.Audited) (*cluster.Grant, error)

// byPassword checks a password. If it has a second factor, the error is a *skepapi.CodeRequired.
func (s *Server) byPassword(w http.ResponseWriter, r *http.Request, name, password string) userCheck {
	return func(v store.View, record *skepapi.Audited) (*cluster.Grant, error) {
		g, err := s.checkPassword(r, v, record, name, password)
		if err != nil {
			return nil, err
		}
		if store.AccountOf(v, g.ID).HasSecondFactor() {
			return nil, newProof(g, "").prompt(v, r, nil)
		}

		rememberBrowser(w, r, v, g)
		return g, nil
	}
}

// byCode checks the code that byPassword has asked for.
func (s *Server) byCode(w http.ResponseWriter, r *http.Request, signedProof, code string) userCheck {
	return func(v store.View, record *skepapi.Audited) (*cluster.Grant, error) {
		p, g := readProof(v, signedProof)
		if g == nil || p.NewSecret != "" {
			return nil, errProofEnded
		}

		record.Object = g.Name
		if err := s.checkCode(r, v, p, grants.CodeUse{Code: code}); err != nil {
			return nil, err
		}

		rememberBrowser(w, r, v, g)
		return g, nil
	}
}

// checkPassword returns the grant of a user. An unknown name takes as long as a wrong password, has the same error, and
// has the same limit of attempts.
func (s *Server) checkPassword(r *http.Request, v store.View, record *skepapi.Audited, name, password string) (*cluster.Grant, error) {
	// Without a password to compare with, hash is a dummy of the same cost.
	hash := fmt.Appendf(nil, "$2a$%02d$%053d", workfactor.Get().Password, 0)
	attempt := budget{work: passwordCheck, account: name}

	g := store.Grants.Named(v, name)
	known := g != nil && g.PasswordHash != nil
	if known {
		hash = g.PasswordHash
		attempt = budgetOf(r, v, g, passwordCheck)
		record.Object = name // an unknown name is not recorded: it may be a password in the wrong field
	}

	end, err := s.attempts.begin(r, attempt)
	if err != nil {
		return nil, err
	}

	correct := bcrypt.CompareHashAndPassword(hash, []byte(password)) == nil && known && !g.Expired(time.Now())
	end(correct)
	if !correct {
		return nil, errWrongPassword
	}

	return g, nil
}

// codeTime limits the wait for the leader.
const codeTime = 20 * time.Second

// checkCode has the leader use a code. Its error is a *skepapi.CodeRequired, so that the user can try another one.
func (s *Server) checkCode(r *http.Request, v store.View, p proof, use grants.CodeUse) error {
	accounts, err := s.Accounts()
	if err != nil {
		return err
	}

	end, err := s.attempts.begin(r, budgetOf(r, v, store.Grants.Get(v, p.Grant), codeCheck))
	if err != nil {
		return p.prompt(v, r, err)
	}

	// A client that hangs up must not keep its attempt from being counted.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), codeTime)
	defer cancel()

	use.Grant, use.Generation = p.Grant, store.AccountOf(v, p.Grant).Generation
	use.Code = strings.Join(strings.Fields(use.Code), "") // apps show it in two groups
	valid, err := accounts.UseCode(ctx, use)

	// A user who sets up a second factor has its secret, and guesses nothing.
	end(valid || err != nil || use.NewSecret != "")

	if err != nil {
		return p.prompt(v, r, fmt.Errorf("the code cannot be checked: %w", err))
	}
	if !valid {
		return p.prompt(v, r, errWrongCode)
	}

	return nil
}

// accountKey returns a key for one purpose, which only managers know. It changes with the password and with the second
// factor of a grant.
func accountKey(v store.View, g *cluster.Grant, purpose string) []byte {
	root := v.Cluster().RootCA
	h := sha256.New()
	fmt.Fprintf(h, "%s\n%x %s\n", purpose, root.Key, root.ManagerToken)
	fmt.Fprintf(h, "%s %x %d\n", g.ID, g.PasswordHash, store.AccountOf(v, g.ID).Generation)

	return h.Sum(nil)
}

// proofTime is the time that a user has for the code, after the password.
const proofTime = 10 * time.Minute

// proof says that a browser has given the password of a grant. The form for the code has it as a signed field.
type proof struct {
	Grant string
	Until time.Time
	// NewSecret is that of a second factor that is being set up.
	NewSecret string `json:",omitempty"`
}

func newProof(g *cluster.Grant, newSecret string) proof {
	return proof{Grant: g.ID, Until: time.Now().Add(proofTime), NewSecret: newSecret}
}

// prompt returns the request for a code. cause is why the last one was refused, or nil.
func (p proof) prompt(v store.View, r *http.Request, cause error) *skepapi.CodeRequired {
	g := store.Grants.Get(v, p.Grant)
	prompt := &skepapi.CodeRequired{Proof: encodeSigned(accountKey(v, g, "proof"), p), Cause: cause}
	if p.NewSecret != "" {
		prompt.Secret, prompt.URL = p.NewSecret, keyURL(hostOf(r), g.Name, p.NewSecret)
	}

	return prompt
}

// readProof returns a proof and its grant. The grant is nil unless the proof is valid.
func readProof(v store.View, signed string) (proof, *cluster.Grant) {
	var p proof
	text, signature := decodeSigned(signed, &p)

	now := time.Now()
	g := store.Grants.Get(v, p.Grant)
	if g == nil || g.Expired(now) || !now.Before(p.Until) {
		return proof{}, nil
	}
	if !hmac.Equal([]byte(signature), []byte(sign(accountKey(v, g, "proof"), text))) {
		return proof{}, nil
	}

	return p, g
}
