package dashboard

import (
	"bytes"
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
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
	// SignInByPassword returns a *skepapi.CodeRequired if the password has a second factor. SignInByCode then takes its proof.
	SignInByPassword(w http.ResponseWriter, r *http.Request, name, password string) error
	SignInByCode(w http.ResponseWriter, r *http.Request, proof, code string) error
	// Provider returns the name of the OpenID provider, or "" if there is none.
	Provider() string
	// ProviderURL returns the provider's page at which a browser signs in, and from which it returns to redirect.
	// service is nil for the dashboard. ProviderService returns it when the browser is back.
	ProviderURL(w http.ResponseWriter, r *http.Request, redirect string, service url.Values) (string, error)
	ProviderService(r *http.Request) url.Values
	SignInByProvider(w http.ResponseWriter, r *http.Request, redirect string) error
	// SignOut ends the session. After an error, it has ended only in this browser.
	SignOut(w http.ResponseWriter, r *http.Request) error

	// BeginSecondFactor asks for the code with which ChangeSecondFactor sets up a second factor, or removes it.
	BeginSecondFactor(r *http.Request, name, password string) (*skepapi.CodeRequired, error)
	ChangeSecondFactor(w http.ResponseWriter, r *http.Request, proof, code string) (isOn bool, err error)
	// LacksSecondFactor reports whether the user of a session should be asked to set one up.
	LacksSecondFactor(r *http.Request) bool

	// ChangePassword replaces a user's password. code counts only if that has a second factor.
	ChangePassword(r *http.Request, name, password, code, newPassword string) error

	// These sign a browser in to a service behind the gateway, and not to the dashboard. service has the parameters of
	// route.LoginPage. ServiceHost checks them; the other methods return the URL to redirect the browser to.
	ServiceHost(service url.Values) (string, error)
	ServiceByPassword(w http.ResponseWriter, r *http.Request, service url.Values, name, password string) (string, error)
	ServiceByCode(w http.ResponseWriter, r *http.Request, service url.Values, proof, code string) (string, error)
	ServiceByProvider(w http.ResponseWriter, r *http.Request, service url.Values, redirect string) (string, error)
}

// signInRoutes adds the pages for browsers without a session.
func (h *Handler) signInRoutes() {
	h.mux.HandleFunc("GET "+signInPath, func(w http.ResponseWriter, r *http.Request) { h.showSignIn(w, r, nil) })
	h.mux.HandleFunc("POST "+signInPath, func(w http.ResponseWriter, r *http.Request) {
		h.redirectOrShow(w, r, nextPage(r), h.signInByForm(w, r))
	})
	h.mux.HandleFunc("GET "+providerPath, func(w http.ResponseWriter, r *http.Request) {
		storeNextPage(w, r)
		page, err := h.Sessions.ProviderURL(w, r, "https://"+r.Host+callbackPath, nil)
		h.redirectOrShow(w, r, page, err)
	})
	h.mux.HandleFunc("GET "+callbackPath, func(w http.ResponseWriter, r *http.Request) {
		if service := h.Sessions.ProviderService(r); service != nil {
			to, err := h.Sessions.ServiceByProvider(w, r, service, "https://"+r.Host+callbackPath)
			h.continueToService(w, r, service, to, err)
			return
		}
		h.redirectOrShow(w, r, storedNextPage(r), h.Sessions.SignInByProvider(w, r, "https://"+r.Host+callbackPath))
	})
	h.serviceSignInRoutes()
	h.secondFactorRoutes()
	h.passwordRoutes()
	h.mux.HandleFunc("POST "+signOutPath, func(w http.ResponseWriter, r *http.Request) {
		if err := h.origin.Check(r); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}

		err := h.Sessions.SignOut(w, r)
		if err != nil {
			err = errs.Unavailablef("this browser is signed out, but its terminals and copies of its session work until it expires: %v", err)
		}
		h.redirectOrShow(w, r, signInPath, err)
	})
}

// serviceSignInRoutes adds the pages to which the gateway sends the users of a service with a login.
func (h *Handler) serviceSignInRoutes() {
	h.mux.HandleFunc("GET "+route.LoginPage, func(w http.ResponseWriter, r *http.Request) { h.showServiceSignIn(w, r, r.URL.Query(), nil) })
	h.mux.HandleFunc("POST "+route.LoginPage, func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, maxSignIn)
		if err := h.origin.Check(r); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		to, err := h.signInToService(w, r)
		h.continueToService(w, r, r.URL.Query(), to, err)
	})
	h.mux.HandleFunc("GET "+route.LoginPage+"/provider", func(w http.ResponseWriter, r *http.Request) {
		to, err := h.Sessions.ProviderURL(w, r, "https://"+r.Host+callbackPath, r.URL.Query())
		h.continueToService(w, r, r.URL.Query(), to, err)
	})
}

func (h *Handler) signInToService(w http.ResponseWriter, r *http.Request) (to string, err error) {
	if proof := r.PostFormValue("proof"); proof != "" {
		return h.Sessions.ServiceByCode(w, r, r.URL.Query(), proof, r.PostFormValue("code"))
	}
	return h.Sessions.ServiceByPassword(w, r, r.URL.Query(), strings.TrimSpace(r.PostFormValue("name")), r.PostFormValue("password"))
}

// continueToService is redirectOrShow for the form of a service.
func (h *Handler) continueToService(w http.ResponseWriter, r *http.Request, service url.Values, to string, err error) {
	if err != nil {
		h.showServiceSignIn(w, r, service, err)
		return
	}
	http.Redirect(w, r, to, http.StatusSeeOther)
}

// showServiceSignIn shows the form of a service. If users cannot sign in to it, it shows only the reason.
func (h *Handler) showServiceSignIn(w http.ResponseWriter, r *http.Request, service url.Values, failed error) {
	host, err := h.Sessions.ServiceHost(service)
	query := "?" + service.Encode()
	// Browsers apply form-action to all redirects after a form, and the service may redirect anywhere.
	w.Header().Set("Content-Security-Policy", strings.Replace(policy, "form-action 'self'; ", "", 1))
	h.showForm(w, r, cmp.Or(err, failed), signInView{
		Host: host, Closed: err != nil, Action: route.LoginPage + query, ProviderPage: route.LoginPage + "/provider" + query,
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
	if proof := r.PostFormValue("proof"); proof != "" {
		return h.Sessions.SignInByCode(w, r, proof, r.PostFormValue("code"))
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

	Action, ProviderPage string // URLs
	Host                 string // of the service; empty for the dashboard
	Closed               bool   // there is nothing to sign in to

	Code   *skepapi.CodeRequired // if it is set, the form asks for a code and not for the password
	Manage bool                  // the form sets up or removes a second factor
	IsOn   bool                  // the password now has a second factor

	NewPassword bool // the form changes the password
	Changed     bool // the form has changed the second factor or the password
}

// Title returns the heading of the page.
func (f signInView) Title() string {
	switch {
	case f.Manage:
		return "Second factor"
	case f.NewPassword:
		return "Password"
	}

	return "Sign in"
}

// showSignIn shows the form of the dashboard.
func (h *Handler) showSignIn(w http.ResponseWriter, r *http.Request, failed error) {
	next := nextPage(r)
	h.showForm(w, r, failed, signInView{
		Action: withNext(signInPath, next), ProviderPage: withNext(providerPath, next), ByToken: r.PostForm.Has("token"),
	})
}

// showForm shows a form, with the error of the last attempt.
func (h *Handler) showForm(w http.ResponseWriter, r *http.Request, failed error, form signInView) {
	form.Name, form.Provider = r.PostForm.Get("name"), h.Sessions.Provider()
	if prompt, is := errors.AsType[*skepapi.CodeRequired](failed); is {
		form.Code, failed = prompt, prompt.Cause
	}

	code := http.StatusOK
	if failed != nil {
		form.Error, code = message(failed), status(failed)
	}
	var out bytes.Buffer
	if err := h.templates.named("sign-in").Execute(&out, form); err != nil {
		h.Log.Error("the page cannot be written", "err", err)
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	_, _ = out.WriteTo(w) // the browser may have gone
}
