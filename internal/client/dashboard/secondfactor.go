package dashboard

import (
	"fmt"
	"image/color"
	"net/http"
	"strings"

	"github.com/boombuler/barcode/qr"
)

// secondFactorPath is the page at which users set up or remove a second factor. It asks for the password, and for no session.
const secondFactorPath = signInPath + "/second-factor"

// secondFactorKey is the key by which a browser has hidden the request to set up a second factor.
const secondFactorKey = "second-factor"

func (h *Handler) secondFactorRoutes() {
	h.mux.HandleFunc("GET "+secondFactorPath, func(w http.ResponseWriter, r *http.Request) {
		h.showForm(w, r, nil, signInView{Action: secondFactorPath, Manage: true})
	})
	h.mux.HandleFunc("POST "+secondFactorPath, h.changeSecondFactor)
}

// changeSecondFactor answers the form for the password, and then that for the code.
func (h *Handler) changeSecondFactor(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxSignIn)
	if err := h.origin.Check(r); err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}

	form := signInView{Action: secondFactorPath, Manage: true}
	proof := r.PostFormValue("proof")
	if proof == "" {
		prompt, err := h.Sessions.BeginSecondFactor(r, strings.TrimSpace(r.PostFormValue("name")), r.PostFormValue("password"))
		form.Code = prompt
		h.showForm(w, r, err, form)
		return
	}

	isOn, err := h.Sessions.ChangeSecondFactor(w, r, proof, r.PostFormValue("code"))
	form.Changed, form.IsOn = err == nil, isOn
	h.showForm(w, r, err, form)
}

// asksForSecondFactor reports whether a page begins with the request to set up a second factor.
func (h *Handler) asksForSecondFactor(v *visit, shown *view) bool {
	isFirstPage := shown.Template == "stacks"
	if h.Sessions == nil || !isFirstPage || v.acknowledged(secondFactorKey) {
		return false
	}

	return h.Sessions.LacksSecondFactor(v.Request)
}

// qrCode is a picture in SVG.
type qrCode struct {
	Size int    // of a side, with the margin
	Path string // of the dark squares
}

// QRCode returns the picture from which an authenticator app reads a new secret.
func (f signInView) QRCode() (qrCode, error) {
	const margin = 4 // squares, which scanners need

	code, err := qr.Encode(f.Code.URL, qr.M, qr.Auto)
	if err != nil {
		return qrCode{}, err
	}

	var path strings.Builder
	size := code.Bounds().Dx()
	for y := range size {
		for x := range size {
			if code.At(x, y) == color.Black {
				fmt.Fprintf(&path, "M%d %dh1v1h-1z", x+margin, y+margin)
			}
		}
	}

	return qrCode{Size: size + 2*margin, Path: path.String()}, nil
}
