package dashboard

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// page reads what a page shows. It is called again whenever the swarm changes while a browser has
// the page open.
type page func(ctx context.Context, v *visit) (*view, error)

// visit is a request with its session.
type visit struct {
	*http.Request
	Session
	*source
	token string // the CSRF token, which every change has to send
}

// view is what a page shows.
type view struct {
	Title    string
	Section  string // the entry of the menu
	Template string // of the main part
	Data     any
	Search   search
	Status   int    // of the answer; 0 is 200
	Alerts   string // the number of firing alerts, for the menu; empty if there are none
}

// search is what the search field does on a page.
type search struct {
	Action string // where the query goes: the page itself filters its list
	Label  string
	Value  string
	Live   bool // the main part follows what is typed
}

// everything is the search field of pages that have no list.
var everything = search{Action: Path + "search", Label: "Find anything"}

// listView returns the view of a section whose list the search field filters. Its template has the section's name.
func listView(section, title, query string, data any) *view {
	return &view{
		Title: title, Section: section, Template: section, Data: data,
		Search: search{Action: Path + section, Label: "Filter " + strings.ToLower(title), Value: query, Live: true},
	}
}

// frame is the data of the layout.
type frame struct {
	*view
	Main         template.HTML
	Sum          string // hash of Main, so that the stream does not send the same content again
	Theme        string
	Token        string
	User         string
	Can          abilities
	Host         string
	Menu, Engine []section
	Live         bool
	Out          string // where the session can be ended; empty if it cannot
}

// page returns the handler of a page. A browser that asks for an event stream gets the main part
// anew whenever it changes.
func (h *Handler) page(p page) http.HandlerFunc {
	return h.signedIn(func(w http.ResponseWriter, r *http.Request, v *visit) {
		if wantsStream(r) {
			h.follow(w, v, p)
			return
		}
		shown, err := p(r.Context(), v)
		if err != nil {
			h.fail(w, v, err)
			return
		}
		if shown.Section == "events" {
			_, visit := lastVisit(r)
			http.SetCookie(w, visit)
		}
		h.show(w, v, shown, true)
	})
}

// main renders the main part of a page.
func (h *Handler) main(v *visit, shown *view) (html []byte, sum string, err error) {
	var out bytes.Buffer
	if h.asksForSecondFactor(v, shown) {
		if err := h.templates.named("ask-second-factor").Execute(&out, secondFactorKey); err != nil {
			return nil, "", err
		}
	}
	if err := h.templates.named(shown.Template).Execute(&out, content{shown.Data, v.token}); err != nil {
		return nil, "", err
	}
	if v.source != nil { // nil without a session
		shown.Alerts = firingAlerts(v.source)
	}
	hash := sha256.Sum256(append(out.Bytes(), shown.Title+shown.Alerts...))
	return out.Bytes(), hex.EncodeToString(hash[:8]), nil
}

// content is the data of a template.
type content struct {
	Data  any
	Token string
}

// show writes a whole page. If live is set, the browser then follows its updates.
func (h *Handler) show(w http.ResponseWriter, v *visit, shown *view, live bool) {
	html, sum, err := h.main(v, shown)
	if err != nil {
		h.fail(w, v, err)
		return
	}
	f := frame{view: shown, Main: template.HTML(html), Sum: sum, Token: v.token, User: v.User, Menu: menu, Engine: engineMenu,
		Live: live} //nolint:gosec // a template wrote it
	if c, err := v.Cookie("skep-theme"); err == nil && (c.Value == "light" || c.Value == "dark") {
		f.Theme = c.Value
	}
	if v.source != nil { // nil without a session
		f.Host, f.Can = v.hostname(v.Context()), v.can(v.Context())
	}
	if h.Sessions != nil {
		f.Out = signOutPath
	}
	var out bytes.Buffer
	if err := h.templates.named("layout").Execute(&out, f); err != nil {
		h.Log.Error("the page cannot be written", "err", err)
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	if shown.Status != 0 {
		w.WriteHeader(shown.Status)
	}
	_, _ = out.WriteTo(w) // the browser may have gone
}

// fail shows an error as a page, or as text to a script of the page.
func (h *Handler) fail(w http.ResponseWriter, v *visit, err error) {
	code := status(err)
	if v.Header.Get(headerPart) != "" {
		http.Error(w, message(err), code)
		return
	}
	h.show(w, v, errorView(err, code), false)
}

func errorView(err error, code int) *view {
	return &view{Title: http.StatusText(code), Template: "error", Data: message(err), Status: code, Search: everything}
}

// errorPrefixes match what Docker's API and client put in front of a message.
var errorPrefixes = regexp.MustCompile(`Error response from daemon: |rpc error: code = \w+ desc = `)

// message returns the text of an error for users.
func message(err error) string {
	return withoutRuleNumbers(errorPrefixes.ReplaceAllString(err.Error(), ""))
}

// ruleNumber matches the number that the managers give to a rule of seals. No page lists these rules.
var ruleNumber = regexp.MustCompile(` \(rule \d+\)`)

func withoutRuleNumbers(text string) string { return ruleNumber.ReplaceAllString(text, "") }

const (
	minRenderInterval  = 300 * time.Millisecond // between two renderings of a page
	idleRenderInterval = 5 * time.Second        // between renderings while no event comes
	writeTime          = 30 * time.Second       // for a browser to take a part of a stream
	beatInterval       = 15 * time.Second       // between keep-alives, which detect dead connections
)

// follow sends the main part of a page whenever it changes. The more a page costs, the less often
// it is made, so that an open browser takes few per cent of a core at most.
func (h *Handler) follow(w http.ResponseWriter, v *visit, p page) {
	if !h.streams.enter(v.User) {
		http.Error(w, "too many pages are open", http.StatusServiceUnavailable)
		return
	}
	defer h.streams.leave(v.User)
	woken, leave := v.listen()
	defer leave()
	s := newStream(w)
	// lastSum is the hash of the content that the browser has: from the last event, or else from the page as loaded.
	lastSum := v.Header.Get("Last-Event-ID")
	if lastSum == "" {
		lastSum = v.FormValue("seen")
	}
	for {
		began := time.Now()
		shown, err := p(v.Context(), v)
		if err != nil {
			if v.Context().Err() != nil || isUnreachable(err) { // the browser keeps the page, says so, and connects again
				return
			}
			shown = errorView(err, status(err))
		}
		html, sum, err := h.main(v, shown)
		if err != nil {
			h.Log.Error("the page cannot be written", "err", err)
			return
		}
		if sum != lastSum {
			err = s.send(sum, map[string]string{"title": shown.Title, "alerts": shown.Alerts, "main": string(html)})
			lastSum = sum
		} else {
			err = s.beat()
		}
		took := time.Since(began)
		if err != nil || !wait(v.Context(), woken, max(minRenderInterval, costFactor*took), idleInterval(idleRenderInterval, took)) {
			return
		}
	}
}

// isUnreachable reports whether a request has failed because the daemon does not answer, as during its restart.
func isUnreachable(err error) bool {
	return client.IsErrConnectionFailed(err) || rawapi.IsNoAnswer(err)
}

// wait returns after a wake-up, but not before least, and at most after most. It reports false if
// the context has ended.
func wait(ctx context.Context, woken <-chan struct{}, least, most time.Duration) bool {
	if poll.Sleep(ctx, least) != nil {
		return false
	}
	select {
	case <-ctx.Done():
		return false
	case <-woken:
	case <-time.After(most - least):
	}
	return true
}

// stream writes server-sent events.
type stream struct {
	w    http.ResponseWriter
	rc   *http.ResponseController
	last time.Time // of the last write
}

// wantsStream reports whether a request is from a script that follows a page or a log.
func wantsStream(r *http.Request) bool { return r.Header.Get("Accept") == "text/event-stream" }

func newStream(w http.ResponseWriter) *stream {
	w.Header().Set("Content-Type", "text/event-stream")
	return &stream{w: w, rc: http.NewResponseController(w)}
}

func (s *stream) send(id string, value any) error {
	var out bytes.Buffer
	if id != "" {
		fmt.Fprintf(&out, "id: %s\n", id)
	}
	out.WriteString("data: ")
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false) // which would double the size of a page
	if err := encoder.Encode(value); err != nil {
		return err
	}
	out.WriteByte('\n') // with the encoder's newline, the empty line that ends an event
	return s.write(out.Bytes())
}

// beat writes a comment as a keep-alive, if nothing was written for beatInterval.
func (s *stream) beat() error {
	if time.Since(s.last) < beatInterval {
		return nil
	}
	return s.write([]byte(":\n\n"))
}

func (s *stream) write(text []byte) error {
	s.last = time.Now()
	if err := s.rc.SetWriteDeadline(s.last.Add(writeTime)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	if _, err := s.w.Write(text); err != nil {
		return err
	}
	return s.rc.Flush()
}
