package send

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// Limits of texts, in bytes. Discord takes 2,000 characters, and ntfy turns more than 4,096 bytes into an attachment.
const (
	maxChat = 1600
	maxNtfy = 4000
)

// post sends a message or a heartbeat by HTTP.
func (dial Dialer) post(ctx context.Context, r *cluster.ReceiverSpec, m *Message) error {
	method, header := http.MethodPost, http.Header{"User-Agent": {"skep"}, "Content-Type": {"application/json"}}
	var body []byte
	switch r.Type {
	case cluster.ReceiverHeartbeat:
		method = http.MethodGet
		header.Del("Content-Type")
	case cluster.ReceiverSlack:
		body, _ = json.Marshal(map[string]string{"text": chatText(m)}) // strings cannot fail
	case cluster.ReceiverNtfy:
		body = []byte(m.text(maxNtfy))
		header.Set("Content-Type", "text/plain; charset=utf-8")
		header.Set("Title", encodeWord(m.subject()))
		header.Set("Priority", map[Event]string{Firing: "high", Resolved: "low", Test: "default"}[m.Event])
	default:
		var err error
		if body, err = json.Marshal(m); err != nil {
			return err
		}
		sign(header, r.Secret, m.key(), time.Now(), body)
	}
	req, err := http.NewRequestWithContext(ctx, method, r.URL, bytes.NewReader(body))
	if err != nil {
		return errBadURL
	}
	req.Header = header
	client := http.Client{
		Transport: &http.Transport{
			DialContext: dial, Proxy: http.ProxyFromEnvironment, TLSClientConfig: tlsConfig(r, ""),
			DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := client.Do(req)
	// Remove the URL from the error, since it may contain a token.
	if withURL := (*url.Error)(nil); errors.As(err, &withURL) {
		err = withURL.Err
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 { // the error omits the body, in which servers repeat the URL's secret path
		return fmt.Errorf("the server answers with %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	if r.Type == cluster.ReceiverHeartbeat {
		return checkHeartbeatAnswer(resp.Body)
	}
	return nil
}

// checkHeartbeatAnswer returns an error for the body with which healthchecks.io answers an unknown URL, with status 200.
func checkHeartbeatAnswer(body io.Reader) error {
	text, _ := io.ReadAll(io.LimitReader(body, 64)) // without a body, the status counts
	if string(bytes.TrimSpace(text)) == "OK (not found)" {
		return errors.New("the monitoring service has no check with this URL")
	}
	return nil
}

// secretPrefix begins a signing secret, as Standard Webhooks has it.
const secretPrefix = "whsec_"

func signingKey(secret string) ([]byte, error) {
	return base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, secretPrefix))
}

// sign adds the headers of Standard Webhooks.
func sign(header http.Header, secret, id string, now time.Time, body []byte) {
	key, _ := signingKey(secret) // Check has decoded it
	stamp := strconv.FormatInt(now.Unix(), 10)
	mac := hmac.New(sha256.New, key)
	fmt.Fprintf(mac, "%s.%s.%s", id, stamp, body)
	header.Set("Webhook-Id", id)
	header.Set("Webhook-Timestamp", stamp)
	header.Set("Webhook-Signature", "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
}

var (
	chatEscapes = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "`", "'")
	mention     = regexp.MustCompile(`(?i)@(everyone|here|channel|all)\b`)
)

// chatText formats a message as Markdown code, in which chats interpret no markup. A word joiner (U+2060) disables
// mentions such as @everyone.
func chatText(m *Message) string {
	quote := func(text string) string { return mention.ReplaceAllString(chatEscapes.Replace(text), "@\u2060$1") }
	subject, text := quote(m.subject()), ""
	for limit := maxChat; text == "" || len(text) > maxChat; limit -= maxChat / 8 { // escapes take up to five times the room
		text = quote(m.text(limit))
	}
	return "`" + subject + "`\n```\n" + text + "```"
}

// encodeWord encodes the text of a header by RFC 2047. A word joiner (U+2060) breaks up each "=?" in the text, which
// a reader would take for the start of an encoded word.
func encodeWord(text string) string {
	return mime.QEncoding.Encode("utf-8", strings.ReplaceAll(text, "=?", "=\u2060?"))
}
