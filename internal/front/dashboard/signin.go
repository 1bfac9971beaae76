package dashboard

import (
	"bytes"
	"net/http"
	"strings"
)

const (
	signInPath   = Path + "sign-in"
	providerPath = signInPath + "/provider"
	callbackPath = signInPath + "/callback" // the redirect URI that operators register at their OpenID provider
	signOutPath  = Path + "sign-out"
	maxSignIn    = 2 << 10 // bytes of the form
)

// Sessions signs browsers in and out. It sets the cookie that Config.Authenticate reads.
type Sessions interface {
	SignInByToken(w http.ResponseWriter, r *http.Request, token string) error
	SignInByPassword(w http.ResponseWriter, r *http.Request, name, password string) error
	// Provider returns the name of the OpenID provider, or "" if there is none.
	Provider() string
	// ProviderURL returns the provider's page at which a browser signs in, and from which it returns to redirect.
	ProviderURL(w http.ResponseWriter, r *http.Request, redirect string) (string, error)
	SignInByProvider(w http.ResponseWriter, r *http.Request, redirect string) error
	SignOut(w http.ResponseWriter)
}

// signInRoutes adds the pages for browsers without a session.
func (h *Handler) signInRoutes() {
	h.mux.HandleFunc("GET "+signInPath, func(w http.ResponseWriter, r *http.Request) { h.showSignIn(w, r, nil) })
	h.mux.HandleFunc("POST "+signInPath, func(w http.ResponseWriter, r *http.Request) {
		h.redirectOrShow(w, r, Path, h.signInByForm(w, r))
	})
	h.mux.HandleFunc("GET "+providerPath, func(w http.ResponseWriter, r *http.Request) {
		page, err := h.Sessions.ProviderURL(w, r, "https://"+r.Host+callbackPath)
		h.redirectOrShow(w, r, page, err)
	})
	h.mux.HandleFunc("GET "+callbackPath, func(w http.ResponseWriter, r *http.Request) {
		h.redirectOrShow(w, r, Path, h.Sessions.SignInByProvider(w, r, "https://"+r.Host+callbackPath))
	})
	h.mux.HandleFunc("POST "+signOutPath, func(w http.ResponseWriter, r *http.Request) {
		if err := h.origin.Check(r); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		h.Sessions.SignOut(w)
		http.Redirect(w, r, signInPath, http.StatusSeeOther)
	})
}

func (h *Handler) signInByForm(w http.ResponseWriter, r *http.Request) error {
	r.Body = http.MaxBytesReader(w, r.Body, maxSignIn)
	if err := h.origin.Check(r); err != nil {
		return err
	}
	if token := r.PostFormValue("token"); token != "" {
		return h.Sessions.SignInByToken(w, r, strings.TrimSpace(token))
	}
	return h.Sessions.SignInByPassword(w, r, strings.TrimSpace(r.PostFormValue("name")), r.PostFormValue("password"))
}

// redirectOrShow redirects a browser, or shows the form again after an error.
func (h *Handler) redirectOrShow(w http.ResponseWriter, r *http.Request, to string, err error) {
	if err != nil {
		h.showSignIn(w, r, err)
		return
	}
	http.Redirect(w, r, to, http.StatusSeeOther)
}

// signInView is the data of the form.
type signInView struct {
	Error    string // of the last attempt
	Name     string // as it was typed
	ByToken  bool   // the last attempt was with a token
	Provider string
}

// showSignIn shows the form, with the error of the last attempt.
func (h *Handler) showSignIn(w http.ResponseWriter, r *http.Request, failed error) {
	form, code := signInView{Name: r.PostForm.Get("name"), ByToken: r.PostForm.Has("token"), Provider: h.Sessions.Provider()}, http.StatusOK
	if failed != nil {
		form.Error, code = message(failed), status(failed)
	}
	var out bytes.Buffer
	if err := h.template("sign-in").Execute(&out, form); err != nil {
		h.Log.Error("the page cannot be written", "err", err)
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	_, _ = out.WriteTo(w) // the browser may have gone
}
