package cluster

import (
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"strings"
)

var notInSlugs = regexp.MustCompile(`[^a-z0-9]+`)

// PreviewName returns the name of a branch's stack. Its hash tells apart the names that have the same slug.
func PreviewName(stack, branch string) string {
	return fmt.Sprintf("%s-%.3x", previewSlug(stack+"-"+path.Base(branch)), sha256.Sum256([]byte(stack+"\x00"+branch)))
}

// previewSlug returns a short form of text with only lower-case letters, digits and hyphens.
func previewSlug(text string) string {
	const maxLen = 23 // with a hyphen and the hash, the name of a preview has at most 30 characters
	slug := notInSlugs.ReplaceAllString(strings.ToLower(text), "-")
	return strings.Trim(slug[:min(len(slug), maxLen)], "-")
}

// HasPreviewForm reports whether a name ends as the results of PreviewName do: with a hyphen and six hexadecimal digits.
func HasPreviewForm(name string) bool {
	at := strings.LastIndex(name, "-")
	return at > 0 && len(name[at+1:]) == 6 && strings.Trim(name[at+1:], "0123456789abcdef") == ""
}

// Previews is what a node knows about the previews of its swarm.
type Previews struct {
	// Of has the followed stack by the name of each preview that exists. Workers do not know that stack, and have "".
	Of map[string]string
}

// Previews returns what the seals alone say about previews.
func (all Seals) Previews() Previews {
	p := Previews{Of: map[string]string{}}
	for stack, seal := range all {
		if seal.Since.IsZero() { // only the seal of a preview has no time
			p.Of[stack] = ""
		}
	}
	return p
}

// Exists reports whether a stack is a preview now.
func (p Previews) Exists(stack string) bool {
	_, found := p.Of[stack]
	return found
}
