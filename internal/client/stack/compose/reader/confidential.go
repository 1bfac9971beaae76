package reader

import (
	"io/fs"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/skep-dev/skep/internal/skepapi"
)

// EachValue calls f for all that a stack adds to the checkout in dir: its variables, secrets and logins, and the text of
// the files that its key decrypts. It skips files that cannot be read, since a deploy cannot use them either.
func EachValue(in skepapi.DeployInput, dir string, f func(name, value string)) {
	stored := storedValues{DeployInput: in}
	_ = filepath.WalkDir(dir, func(file string, _ fs.DirEntry, _ error) error {
		if stored.ageFile(file) != file { // it is not one of the encrypted files
			return nil
		}
		text, _ := stored.decrypt(file, maxFile)
		variables, err := stored.decryptEnv(file)
		isEnv := err == nil && strings.Contains(filepath.Base(file), ".env")
		if utf8.Valid(text) && !isEnv { // the names in an env file stay readable
			f(filepath.Base(file), string(text))
		}
		for name, value := range variables {
			if !isEnv { // in any other file, the text before an equals sign may be a part of a secret
				name = filepath.Base(file)
			}
			f(name, value)
		}
		return nil
	})
	for name, value := range in.Variables {
		f(name, value)
	}
	for name, data := range in.Secrets {
		f(name, string(data))
	}
	for registry, login := range in.Logins {
		_, password, _ := strings.Cut(string(login), ":")
		f(registry, password)
	}
}
