package control

import (
	"crypto/rand"
	"math/big"
	"strconv"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Names for services that are created without one.
var (
	adjectives = []string{
		"amber", "bold", "brisk", "bright", "busy", "calm", "clever", "cosy", "deft", "eager", "early", "fair", "fleet",
		"fond", "gentle", "glad", "golden", "happy", "hardy", "humble", "jolly", "keen", "kind", "lively", "lucky", "mellow",
		"merry", "mild", "neat", "nimble", "patient", "placid", "plucky", "proud", "quick", "quiet", "ready", "rosy", "sharp",
		"snug", "spry", "steady", "sunny", "sweet", "swift", "tidy", "trusty", "warm", "wise", "witty",
	}
	surnames = []string{
		"aristotle", "butler", "columella", "crane", "darwin", "dzierzon", "frisch", "hatch", "huber", "hypatia", "janscha",
		"karl", "keys", "langstroth", "lindauer", "linnaeus", "lovelace", "maeterlinck", "mendel", "miller", "noether",
		"prokopovych", "quinby", "reaumur", "root", "seeley", "swammerdam", "turing", "varro", "virgil", "wren", "zander",
	}
)

// randomName returns a name that no service has.
func randomName(v store.View) string {
	name := pick(adjectives) + "_" + pick(surnames)
	for n := 1; v.ServiceByName(name) != nil; n++ {
		name = pick(adjectives) + "_" + pick(surnames) + strconv.Itoa(n)
	}
	return name
}

func pick(words []string) string {
	n, err := rand.Int(rand.Reader, big.NewInt(int64(len(words))))
	if err != nil {
		return words[0]
	}
	return words[n.Int64()]
}
