package cluster

import (
	"cmp"
	"time"
)

// DefaultWatch is how long a site without the label labels.UpdateWatch is monitored after a deploy.
const DefaultWatch = 5 * time.Minute

// WatchTime returns how long the service is monitored after a deploy, if it is a site. It is 0 if that is turned off.
func (s *Service) WatchTime() time.Duration {
	return max(0, cmp.Or(s.Options().UpdateWatch, DefaultWatch))
}
