package advice

import (
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// DescribeCheck says what the last restore check that has worked has shown, as in "started in 42s".
func DescribeCheck(c cluster.RestoreCheck) string {
	text := "started in " + max(c.Took.Round(time.Second), time.Second).String()
	if len(c.Unchecked) > 0 {
		text += ", without " + strings.Join(c.Unchecked, ", ")
	}

	return text
}
