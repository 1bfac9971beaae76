package send

import (
	"context"
	"encoding/json"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

var direct = Dialer(new(net.Dialer).DialContext)

const hostile = "é <!channel> @everyone ``` =?utf-8?q?x?=\r\nBcc: x@example.com\r\n.\r\n"

func hostileMessage() *Message {
	m := &Message{Event: Firing, ID: "id", Problem: cluster.Problem{Title: hostile, Reason: hostile}}
	for range 10 {
		m.Log = append(m.Log, strings.Repeat("<", 300), hostile)
	}
	return m
}

func TestUsersTextStaysTextInMail(t *testing.T) {
	msg, err := compose(&cluster.ReceiverSpec{From: "a@example.com", To: []string{"<b@example.com>"}}, hostileMessage())
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := mail.ReadMessage(msg.NewReader())
	if err != nil {
		t.Fatal(err)
	}
	subject, err := new(mime.WordDecoder).DecodeHeader(parsed.Header.Get("Subject"))
	body, _ := io.ReadAll(quotedprintable.NewReader(parsed.Body))
	if err != nil || parsed.Header.Get("Bcc") != "" || !strings.Contains(subject, "?utf-8?q?x?=  Bcc: x@") ||
		!strings.Contains(string(body), "Reason: é <!channel>") {
		t.Errorf("%v: %q\n%q\n%s", err, subject, parsed.Header, body)
	}
}

func TestUsersTextStaysTextInChats(t *testing.T) {
	text := chatText(hostileMessage())
	if strings.Count(text, "`") != 8 || strings.ContainsAny(text, "<>") || strings.Contains(text, "@everyone") || len(text) > 2000 ||
		!strings.Contains(text, "Last lines of the log") {
		t.Errorf("%d bytes:\n%s", len(text), text)
	}
}

func TestErrorsDoNotHaveTheURL(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hunter2" {
			http.Redirect(w, r, "/elsewhere/hunter2", http.StatusFound)
		}
	}))
	r := &cluster.ReceiverSpec{Type: cluster.ReceiverSlack, URL: server.URL + "/hunter2?key=hunter2"}
	redirected := direct.Deliver(t.Context(), r, Message{})
	server.Close()
	for _, err := range []error{redirected, direct.Deliver(t.Context(), r, Message{}), Check(&cluster.ReceiverSpec{URL: "https://u:hunter2%@h"})} {
		if err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("error: %v", err)
		}
	}
}

// TestTheFieldsOfAWebhookStay protects the programs of users.
func TestTheFieldsOfAWebhookStay(t *testing.T) {
	at := time.Unix(0, 0).UTC()
	got, _ := json.Marshal(Message{Resolved, "1", cluster.Problem{
		Kind: "2", Name: "3", ServiceID: "4", Stack: "5", NodeID: "6", Title: "7", Reason: "8", Advice: "9", Since: at,
	}, at, 0, true, true, []string{"a"}, []string{"b"}, "c", "d"})
	const want = `{"Event":"resolved","ID":"1","Kind":"2","Name":"3","ServiceID":"4","Stack":"5","NodeID":"6","Title":"7","Reason":"8",` +
		`"Advice":"9","Since":"1970-01-01T00:00:00Z","Ended":"1970-01-01T00:00:00Z","Replaced":true,"Removed":true,` +
		`"Affected":["a"],"Log":["b"],"Swarm":"c","Manager":"d"}`
	if string(got) != want {
		t.Errorf("got %s", got)
	}
}

func TestOptionsThatCannotBeHonouredAreRefused(t *testing.T) {
	to := []string{"ops@example.com"}
	for want, r := range map[string]cluster.ReceiverSpec{
		"must begin with":   {URL: "ftp://h/x"},
		"unknown type":      {URL: "https://h/x", Type: "pager"},
		"not for the type":  {URL: "smtp://h", Type: cluster.ReceiverNtfy},
		"are for mail":      {URL: "https://h/x", To: to},
		"needs --from":      {URL: "smtp://h", To: to},
		"not one mail":      {URL: "smtp://h", To: to, From: "a@example.com\r\nBcc: b@example.com"},
		"only with TLS":     {URL: "smtp+plain://u:p@h", To: to, From: to[0]},
		"no path or query":  {URL: "smtp://h?to=x", To: to, From: to[0]},
		"with a topic":      {URL: "https://h/", Type: cluster.ReceiverNtfy},
		"is for webhooks":   {URL: "https://h/x", Type: cluster.ReceiverSlack, Secret: NewSecret()},
		"in base64":         {URL: "https://h/x", Secret: "short"},
		"is for heartbeats": {URL: "https://h/x", Every: time.Hour},
		"carries no alerts": {URL: "https://h/x", Type: cluster.ReceiverHeartbeat, Logs: true},
		"in PEM":            {URL: "https://h/x", CACert: "x"},
	} {
		if err := Check(&r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

func TestAHeartbeatToAnUnknownCheckFails(t *testing.T) {
	for body, fails := range map[string]bool{"": false, "OK": false, "OK (not found)": true} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) }))
		r := &cluster.ReceiverSpec{Type: cluster.ReceiverHeartbeat, URL: server.URL}
		if err := direct.Deliver(t.Context(), r, Message{}); (err != nil) != fails {
			t.Errorf("answer %q: %v", body, err)
		}
		server.Close()
	}
}

func TestAConnectionForMailThatTimesOutSuggestsABlockedPort(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	for _, r := range []cluster.ReceiverSpec{
		{Type: cluster.ReceiverMail, URL: "smtp://127.0.0.1:0"}, {Type: cluster.ReceiverSlack, URL: "http://127.0.0.1:0"},
	} {
		err := direct.Deliver(ctx, &r, Message{})
		if err == nil || strings.Contains(err.Error(), "block outgoing mail ports") != (r.Type == cluster.ReceiverMail) {
			t.Errorf("%s: %v", r.Type, err)
		}
	}
}
