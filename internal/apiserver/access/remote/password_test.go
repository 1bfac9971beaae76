package remote

import (
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/pquerna/otp/totp"
	"golang.org/x/crypto/bcrypt"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

const password = "the password"

// user creates an admin whose password is quick to check.
func (s *site) user(name string) {
	g := *s.grant(name, "", cluster.RoleAdmin)
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	s.must(err)

	g.PasswordHash = hash
	s.must(alone{s.api.Store}.Propose(s.t.Context(), store.Grants.Update(&g)))
}

// nextCode waits for the next time step, and returns its code.
func (s *site) nextCode(secret string) string {
	time.Sleep(grants.CodePeriod)
	code, err := totp.GenerateCode(secret, time.Now())
	s.must(err)

	return code
}

// setUpSecondFactor returns the secret, and the answer that has the cookies of the browser.
func (s *site) setUpSecondFactor(name string) (secret string, browser *httptest.ResponseRecorder) {
	prompt, err := s.BeginSecondFactor(from("192.0.2.1"), name, password)
	s.must(err)

	browser = httptest.NewRecorder()
	_, err = s.ChangeSecondFactor(browser, from("192.0.2.1"), prompt.Proof, s.nextCode(prompt.Secret))
	s.must(err)

	return prompt.Secret, browser
}

// proofOf gives the password of a user who has a second factor.
func (s *site) proofOf(name string) string {
	s.t.Helper()
	w := httptest.NewRecorder()
	err := s.SignInByPassword(w, from("192.0.2.1"), name, password)

	prompt, is := errors.AsType[*skepapi.CodeRequired](err)
	if !is || prompt.Secret != "" || len(w.Result().Cookies()) > 0 {
		s.t.Fatalf("the password alone: %#v, with the cookies %v", err, w.Result().Cookies())
	}

	return prompt.Proof
}

// stranger returns another address for each number.
func stranger(i int) string { return fmt.Sprintf("198.51.100.%d", i) }

func TestGuessesAtAPasswordLockOutOnlyNewBrowsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.user("alice")
		s.user("bob")
		alices, bobs := httptest.NewRecorder(), httptest.NewRecorder()
		s.must(s.SignInByPassword(alices, from("192.0.2.1"), "alice", password))
		s.must(s.SignInByPassword(bobs, from("192.0.2.1"), "bob", password))
		try := func(addr, name, password string, browser ...*httptest.ResponseRecorder) error {
			return s.SignInByPassword(httptest.NewRecorder(), from(addr, browser...), name, password)
		}

		for i := range passwordBurst {
			if err := try(stranger(i/failureBurst), "alice", "a guess"); !errors.Is(err, errWrongPassword) {
				t.Fatalf("guess %d: %v", i+1, err)
			}
		}
		if err := try(stranger(99), "alice", password); err != errTooManyForName {
			t.Errorf("a new browser at a new address: %v", err)
		}
		if err := try(stranger(99), "alice", password, bobs); err != errTooManyForName {
			t.Errorf("the browser of another user: %v", err)
		}
		if err := try(stranger(99), "bob", password); err != nil {
			t.Errorf("another user: %v", err)
		}

		// The attacker shares the user's address, and keeps the queue of strangers busy.
		busy := s.attempts.semaphore(queue{work: passwordCheck})
		busy <- struct{}{}
		if err := try(stranger(0), "alice", password, alices); err != nil {
			t.Errorf("the user's own browser: %v", err)
		}
		<-busy

		for range passwordBurst {
			_ = try(stranger(99), "bob", "a guess", bobs)
		}
		if err := try(stranger(98), "bob", password, bobs); err != errTooManyForName {
			t.Errorf("a known browser has no limit: %v", err)
		}

		time.Sleep(passwordInterval + time.Second)
		if err := try(stranger(97), "alice", password); err != nil {
			t.Errorf("after a pause: %v", err)
		}
	})
}

func TestAnUnknownNameHasTheSameLimit(t *testing.T) {
	s := newSite(t)
	for i := range passwordBurst - 1 { // real attempts would take seconds
		s.attempts.fail(sourceOf(from(stranger(i))), budget{work: passwordCheck, account: "nobody"})
	}

	for _, want := range []error{errWrongPassword, errTooManyForName} {
		if err := s.SignInByPassword(httptest.NewRecorder(), from("192.0.2.1"), "nobody", "a guess"); err != want {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestGuessesAtACodeLockOutOnlyNewBrowsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.user("alice")
		secret, own := s.setUpSecondFactor("alice")

		for i := range codeBurst { // the right password starts no new budget
			err := s.SignInByCode(httptest.NewRecorder(), from(stranger(i)), s.proofOf("alice"), "00000x")
			if !errdefs.IsUnauthorized(err) {
				t.Fatalf("guess %d: %v", i+1, err)
			}
		}

		proof, code := s.proofOf("alice"), s.nextCode(secret)
		if err := s.SignInByCode(httptest.NewRecorder(), from(stranger(99)), proof, code); !errdefs.IsResourceExhausted(err) {
			t.Errorf("a new browser: %v", err)
		}
		if _, err := s.ChangeSecondFactor(httptest.NewRecorder(), from(stranger(99)), proof, code); !errdefs.IsResourceExhausted(err) {
			t.Errorf("a new browser that removes the second factor: %v", err)
		}
		if err := s.SignInByCode(httptest.NewRecorder(), from(stranger(99), own), proof, code[:3]+" "+code[3:]); err != nil {
			t.Errorf("the user's own browser: %v", err)
		}
	})
}

func TestACodeNeedsARecentProofOfThePassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.user("alice")
		s.user("bob")
		early, err := s.BeginSecondFactor(from("192.0.2.1"), "alice", password)
		s.must(err)
		bobs, err := s.BeginSecondFactor(from("192.0.2.1"), "bob", password)
		s.must(err)
		secret, session := s.setUpSecondFactor("alice")

		refuses := func(what, proof, secret string) {
			t.Helper()
			code, w := s.nextCode(secret), httptest.NewRecorder()
			errSignIn := s.SignInByCode(w, from("192.0.2.1", session), proof, code)
			_, errChange := s.ChangeSecondFactor(w, from("192.0.2.1", session), proof, code)
			if errSignIn != errProofEnded || errChange != errProofEnded || s.accepts(w) {
				t.Errorf("%s: signing in: %v; changing the second factor: %v", what, errSignIn, errChange)
			}
		}

		refuses("a session alone", "", secret)
		refuses("a set-up that began earlier", early.Proof, early.Secret)

		text, _, _ := strings.Cut(s.proofOf("alice"), ".")
		_, signature, _ := strings.Cut(bobs.Proof, ".")
		refuses("the signature of another user", text+"."+signature, secret)

		proof := s.proofOf("alice")
		time.Sleep(proofTime)
		refuses("an old proof", proof, secret)

		proof = s.proofOf("alice")
		s.must(s.api.SetPassword(t.Context(), "alice", "another password"))
		refuses("a proof of the former password", proof, secret)
	})
}
