package git

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"

	"github.com/containerd/errdefs"
	"github.com/go-git/go-git/v5/plumbing/format/pktline"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Git's protocol has no error codes, so these match the servers' messages.
var (
	notFoundMessage = regexp.MustCompile(`(?i)not (our ref|valid|found|exported|exist)`)
	outageMessage   = regexp.MustCompile(`(?i)internal (api|server)|try again|too many`)
)

// IsPermanent reports whether an error of a Remote or Session lasts until a repository or its access is changed. Others,
// such as 429, 5xx or a lost connection, may end by themselves.
func IsPermanent(err error) bool {
	if dns, is := errors.AsType[*net.DNSError](err); is {
		return dns.IsNotFound
	}
	return errdefs.IsInvalidArgument(err) || errdefs.IsNotFound(err) || errdefs.IsPermissionDenied(err) ||
		errors.As(err, new(*tls.CertificateVerificationError))
}

// scanError returns why an answer has ended early.
func scanError(lines *pktline.Scanner) error {
	line, is := errors.AsType[*pktline.ErrorLine](lines.Err())
	if !is {
		return cmp.Or(lines.Err(), io.ErrUnexpectedEOF)
	}
	message := sanitize.Summary(line.Text, 300)
	if notFoundMessage.MatchString(message) {
		return errs.NotFoundf("the server answers: %s", message)
	}
	return fmt.Errorf("the server answers: %s", message)
}
