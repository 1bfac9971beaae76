// Package cronspec parses the schedules of services, such as "0 3 * * *", and returns their times.
package cronspec

import (
	"cmp"
	"strings"
	"time"
	_ "time/tzdata" // for hosts and clients that lack a time zone of a schedule or a window

	"github.com/netresearch/go-cron"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/days"
)

// common is what both parsers accept: five fields, @daily and the like, @every 1h, and CRON_TZ=ZONE in front.
const common = cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor | cron.DowOrDom | cron.LenientSteps

var (
	cronParser   = cron.MustNewParser(common | cron.StepWildcard)
	robfigParser = cron.MustNewParser(common | cron.SecondOptional | cron.EveryRoundUp | cron.DowStepToSaturday)
)

// Schedule is a list of times without an end.
type Schedule struct {
	times  cron.Schedule
	zone   *time.Location
	hourly bool // the hour is * or */n
}

// Parse parses a schedule. zone is the name of the time zone, such as Europe/Berlin; if it is empty,
// the schedule is in UTC. A zone in the text has precedence.
func Parse(text, zone string) (*Schedule, error) { return parse(cronParser, text, zone) }

// ParseRobfig parses a schedule as the library robfig/cron does for swarm-cronjob. A sixth field in front has the
// seconds, and a day such as */2 is an alternative to the weekday.
func ParseRobfig(text, zone string) (*Schedule, error) { return parse(robfigParser, text, zone) }

// InZone returns a schedule with the time zone in front, unless it has one.
func InZone(text, zone string) string {
	if text = strings.TrimSpace(text); strings.HasPrefix(text, "TZ=") || strings.HasPrefix(text, "CRON_TZ=") {
		return text
	}
	return "CRON_TZ=" + zone + " " + text
}

func parse(parser cron.Parser, text, zone string) (*Schedule, error) {
	text = strings.TrimSpace(text)
	if text == "" || strings.HasPrefix(text, "@triggered") || strings.HasPrefix(text, "@manual") || strings.HasPrefix(text, "@none") {
		return nil, errs.Invalidf("%q is not a schedule", text)
	}
	text = InZone(text, cmp.Or(zone, "UTC"))
	if prefix, interval, found := strings.Cut(text, "@every "); found {
		text = prefix + "@every " + days.ToHours(interval)
	}
	times, err := parser.Parse(text)
	if err != nil {
		if strings.Contains(err.Error(), " requires ") { // such an error names an option of go-cron, which users cannot set
			return nil, errs.Invalidf("L, W and # are not supported: give days and weekdays as numbers, names, ranges or lists")
		}
		return nil, errs.Invalidf("%v", err)
	}
	s := &Schedule{times: times, zone: time.UTC}
	if spec, isSpec := times.(*cron.SpecSchedule); isSpec {
		s.zone = spec.Location
		// The first word is the zone. The hour is the fourth field from the end, with or without seconds.
		words := strings.Fields(text)[1:]
		s.hourly = words[0] == "@hourly" || len(words) >= 5 && strings.HasPrefix(words[len(words)-4], "*")
	}
	if s.Next(time.Now()).IsZero() {
		return nil, errs.Invalidf("%q never occurs", text)
	}
	return s, nil
}

// Next returns the first time after t, or zero if there is none. A time that the change to daylight
// saving time skips is moved behind the gap. A time that occurs twice when daylight saving time ends
// counts once, unless the hour of the schedule is * or */n.
func (s *Schedule) Next(t time.Time) time.Time {
	for {
		t = s.times.Next(t.In(s.zone))
		if t.IsZero() || s.hourly || !repeated(t) {
			return t
		}
	}
}

// repeated reports whether the clock in the zone of t showed the same time before, because it has
// been set back since.
func repeated(t time.Time) bool {
	start, _ := t.ZoneBounds()
	if start.IsZero() {
		return false
	}
	_, oldOffset := start.Add(-time.Nanosecond).Zone()
	_, offset := t.Zone()
	return t.Before(start.Add(time.Duration(oldOffset-offset) * time.Second))
}
