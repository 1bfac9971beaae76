package sanitize

import (
	"path"
	"regexp"
	"strings"
	"sync"
	"unicode"
)

const (
	maxPathBytes = 200
	maxDigits    = 9 // of a part of a path that is no token
)

// Two of these are compiled when they are needed, since that would slow the start of every command.
var (
	// word matches what people write: words, also in camel case or with a version at their end, abbreviations and numbers.
	word = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(\p{Lu}?[\p{Ll}\p{Lo}]{1,15}(\p{Lu}\p{Ll}{2,15}){0,4}\d{0,2}|\p{Lu}{1,5}\d?|\d+)$`)
	})
	// unspeakable matches letters that were chosen at random.
	unspeakable = regexp.MustCompile(`(?i)[b-df-hj-np-tv-xz]{6}`)
	// beforeToken matches the parts of a path after which even a word or a short number may be a secret.
	beforeToken = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)token|secret|reset|invit|confirm|verif|activat|unsubscribe|magic|webhook|^(otp|code|key|share|hook|join)s?$`)
	})
	fileType = regexp.MustCompile(`^\.(html?|css|m?js|json|xml|txt|csv|pdf|zip|png|jpe?g|gif|svg|webp|mp[34]|ics|php)$`)
)

// Path returns the decoded path of a URL with * in place of each part that could be a token or a person's address. It
// cuts a long path.
func Path(p string) string {
	if len(p) > maxPathBytes {
		p = p[:strings.LastIndexByte(p[:maxPathBytes], '/')+1] + "*"
	}

	parts, secret := strings.Split(p, "/"), false
	for i, part := range parts {
		if part != "" && (secret || !plain(part)) {
			parts[i] = masked(part)
		} else if beforeToken().MatchString(part) {
			secret = true
		}
	}

	return strings.Join(parts, "/")
}

// Pattern returns the result of Path with * also in place of each part that has a number, such as an id or a date.
func Pattern(maskedPath string) string {
	parts := strings.Split(maskedPath, "/")
	for i, part := range parts {
		for w := range strings.FieldsFuncSeq(part, separatesWords) {
			if w[0] >= '0' && w[0] <= '9' {
				parts[i] = masked(part)
			}
		}
	}

	return strings.Join(parts, "/")
}

// plain reports whether a part of a path has only words and a short number.
func plain(part string) bool {
	for w := range strings.FieldsFuncSeq(part, separatesWords) {
		if !word().MatchString(w) || unspeakable.MatchString(w) {
			return false
		}
	}

	digits := 0
	for _, r := range part {
		if unicode.IsDigit(r) {
			digits++
		}
	}

	return digits <= maxDigits
}

func separatesWords(r rune) bool { return r == '-' || r == '_' || r == '.' }

// masked returns * and the type of the file that part names, if it is a usual one.
func masked(part string) string { return "*" + fileType.FindString(path.Ext(part)) }
