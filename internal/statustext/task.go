package statustext

import (
	"errors"
	"fmt"

	"github.com/skep-dev/skep/internal/errs"
)

// waitError is the error of a task with the reason TaskWaits.
type waitError struct{ error }

func (e waitError) Unwrap() error { return e.error }

// WaitsForf returns an error of the kind errdefs.ErrUnavailable for a task that cannot go on yet. The arguments say what
// it waits for.
func WaitsForf(format string, args ...any) error {
	return waitError{errs.Unavailablef("%s%s", WaitsFor, fmt.Sprintf(format, args...))}
}

// IsWait reports whether an error is from WaitsForf.
func IsWait(err error) bool { return errors.As(err, new(waitError)) }

// WaitsFor begins the Err of a task that has not failed, but cannot go on yet. The reason is in Err because
// `service ps` does not show Message.
const WaitsFor = "waits for "

// StartPeriodHint follows the error of a task that has never passed its health check.
const StartPeriodHint = "; healthcheck.start_period (--health-start-period) gives it more time"

// LastCheck precedes the output of the health check at the end of the Message of an unhealthy task. The API shows it in the
// task's error, to clients that may read logs. It is not in Err, because events and alerts quote that.
const LastCheck = "; last check: "

// SlowStart begins the Err of a starting task that is unhealthy, and is not stopped because it has data.
const SlowStart = "has not passed its health check"

// HostWentDown begins the error of a container that a power cut or a crash of its host has ended.
const HostWentDown = "the host went down while the container was running"

// AwaitsCheck is the message of a task that gets no connections until it has passed the readiness check.
const AwaitsCheck = "awaits the readiness check"

// FailedCheck precedes how a task has failed the readiness check, in its error and in the message of its update.
const FailedCheck = "it has failed the readiness check: "
