package send

import (
	"cmp"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"net/mail"
	"net/url"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

const (
	maxURL        = 4096
	maxCA         = 64 << 10
	maxRecipients = 50
)

var errBadURL = errs.Invalidf("the URL must begin with https://, http://, smtp://, smtps:// or smtp+plain:// and name a host; " +
	"write special characters of a password as %%XX")

// Check validates a receiver and fills in its defaults. An option that its type cannot honour is refused.
func Check(r *cluster.ReceiverSpec) error {
	u, err := url.Parse(r.URL)
	if err != nil || len(r.URL) > maxURL || u.Hostname() == "" || u.Fragment != "" {
		return errBadURL
	}
	isMail := mailPorts[u.Scheme] != ""
	if r.Type = cmp.Or(r.Type, cluster.ReceiverWebhook); isMail && r.Type == cluster.ReceiverWebhook {
		r.Type = cluster.ReceiverMail
	}
	heartbeat := r.Type == cluster.ReceiverHeartbeat
	switch {
	case !isMail && u.Scheme != "https" && u.Scheme != "http":
		return errBadURL
	case isMail != (r.Type == cluster.ReceiverMail):
		return errs.Invalidf("a URL with %s:// is not for the type %.32s", u.Scheme, r.Type)
	case !isMail && (r.From != "" || len(r.To) > 0):
		return errs.Invalidf("--from and --to are for mail")
	case r.Secret != "" && r.Type != cluster.ReceiverWebhook:
		return errs.Invalidf("--secret-file is for webhooks")
	case r.Every != 0 && !heartbeat:
		return errs.Invalidf("--every is for heartbeats")
	case heartbeat && (r.Logs || len(r.Stacks) > 0):
		return errs.Invalidf("a heartbeat carries no alerts, so it takes no --logs or --stack")
	case r.CACert != "" && (u.Scheme == "http" || u.Scheme == schemePlain):
		return errs.Invalidf("--ca-cert is for URLs with TLS")
	case r.CACert != "" && (len(r.CACert) > maxCA || !x509.NewCertPool().AppendCertsFromPEM([]byte(r.CACert))):
		return errs.Invalidf("--ca-cert must have certificates in PEM, and at most %d KB", maxCA>>10)
	}
	switch r.Type {
	case cluster.ReceiverMail:
		return checkMail(r, u)
	case cluster.ReceiverHeartbeat:
		if r.Every = cmp.Or(r.Every, time.Minute); r.Every < time.Second || r.Every > 24*time.Hour {
			return errs.Invalidf("--every must be between 1s and 24h")
		}
	case cluster.ReceiverWebhook:
		if key, err := signingKey(r.Secret); r.Secret != "" && (err != nil || len(key) < 16 || len(key) > 256) {
			return errs.Invalidf("the secret must have 16 to 256 bytes in base64, such as 'openssl rand -base64 32' prints")
		}
	case cluster.ReceiverNtfy:
		if strings.Trim(u.Path, "/") == "" {
			return errs.Invalidf("the URL of ntfy must end with a topic")
		}
	case cluster.ReceiverSlack:
	default:
		return errs.Invalidf("unknown type %.32q: use webhook, slack, ntfy, mail or heartbeat", r.Type)
	}
	return nil
}

func checkMail(r *cluster.ReceiverSpec, u *url.URL) error {
	switch {
	case strings.Trim(u.Path, "/") != "" || u.RawQuery != "":
		return errs.Invalidf("the URL of a mail server has no path or query: use --from and --to, and write special characters of a password as %%XX")
	case u.Scheme == schemePlain && u.User != nil:
		return errs.Invalidf("a password is sent only with TLS: use smtp:// or smtps://")
	case r.From == "" || len(r.To) == 0 || len(r.To) > maxRecipients:
		return errs.Invalidf("mail needs --from, and 1 to %d times --to", maxRecipients)
	}
	for _, text := range append([]string{r.From}, r.To...) {
		if _, err := mail.ParseAddress(text); err != nil || len(text) > 320 || oneLine(text) != text {
			return errs.Invalidf("%.320q is not one mail address", text)
		}
	}
	return nil
}

// NewSecret returns a secret that signs the messages of a webhook.
func NewSecret() string {
	key := make([]byte, 32)
	rand.Read(key)
	return secretPrefix + base64.StdEncoding.EncodeToString(key)
}

// Server returns the part of a receiver's URL that may be shown.
func Server(r *cluster.ReceiverSpec) string {
	u, err := url.Parse(r.URL)
	if err != nil {
		return ""
	}
	return u.Scheme + "://" + u.Host
}
