package dashboard

import (
	"net/http"
	"strings"
)

// passwordPath is the page at which users change their own password. It asks for the present one, and for no session.
const passwordPath = signInPath + "/password"

func (h *Handler) passwordRoutes() {
	h.mux.HandleFunc("GET "+passwordPath, func(w http.ResponseWriter, r *http.Request) {
		h.showForm(w, r, nil, signInView{Action: passwordPath, NewPassword: true})
	})
	h.mux.HandleFunc("POST "+passwordPath, h.changePassword)
}

func (h *Handler) changePassword(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxSignIn)
	if err := h.origin.Check(r); err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}

	form := signInView{Action: passwordPath, NewPassword: true}
	name, newPassword := strings.TrimSpace(r.PostFormValue("name")), r.PostFormValue("new")
	if newPassword != r.PostFormValue("again") {
		h.showForm(w, r, errPasswordsDiffer, form)
		return
	}

	err := h.Sessions.ChangePassword(r, name, r.PostFormValue("password"), r.PostFormValue("code"), newPassword)
	form.Changed = err == nil
	h.showForm(w, r, err, form)
}
