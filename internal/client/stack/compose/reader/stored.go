package reader

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"
	"filippo.io/age/armor"
	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

const ageSuffix = ".age"

// storedValues adds the values of the swarm's record, and of files *.age, to a project.
type storedValues struct {
	skepapi.DeployInput
	pasted, cloned bool          // see compose.Source
	merged         types.Mapping // the last result of variables
	envFiles       []string      // those that were decrypted
	// ownVariables has the names in the environment of each service that gets all variables of the stack.
	ownVariables map[string][]string
}

// variables returns the variables of the swarm's record and, for other names, those of .env.age in dir.
func (v *storedValues) variables(dir string) (types.Mapping, error) {
	vars, file := types.Mapping{}.Merge(v.Variables), filepath.Join(dir, dotenv.DotEnv+ageSuffix)
	if v.pasted || v.AgeKey == "" {
		return vars, nil
	}
	decrypted, err := v.decryptEnv(file)
	if errors.Is(err, os.ErrNotExist) {
		return vars, nil
	}
	return vars.Merge(decrypted), err
}

// decryptEnv reads an encrypted file of variables.
func (v *storedValues) decryptEnv(file string) (map[string]string, error) {
	text, err := v.decrypt(file, maxFile)
	text = utf8Text(text)
	if err = cmp.Or(err, sizes{}.add(file, text, map[string]string{})); err != nil {
		return nil, err
	}
	decrypted, err := dotenv.Parse(bytes.NewReader(text))
	if err != nil { // its text would show a line
		return nil, errs.Invalidf("%s must have lines of the form NAME=VALUE", file)
	}
	v.envFiles = append(v.envFiles, v.ageFile(file))
	return decrypted, nil
}

// ageFile returns the encrypted form of the file NAME or NAME.age. For a preview that is NAME.preview.age.
func (v *storedValues) ageFile(file string) string {
	if file = strings.TrimSuffix(file, ageSuffix); v.Preview != nil {
		file = strings.TrimSuffix(file, ".preview") + ".preview"
	}
	return file + ageSuffix
}

// encrypted reports whether a file is read from its ageFile: because it is named *.age, or only that exists.
func (v *storedValues) encrypted(file string) bool {
	return file != "" && !v.pasted && v.AgeKey != "" &&
		(strings.HasSuffix(file, ageSuffix) || len(existing("", []string{file})) == 0 && len(existing("", []string{v.ageFile(file)})) > 0)
}

// useEncryptedEnvFiles has compose-go read the encrypted env files of a service, through its global table of formats.
func (v *storedValues) useEncryptedEnvFiles(s *types.ServiceConfig) {
	for i, f := range s.EnvFiles {
		if v.encrypted(f.Path) {
			s.EnvFiles[i].Path, s.EnvFiles[i].Format = v.ageFile(f.Path), "age"
			dotenv.RegisterFormat("age", func(_ io.Reader, file string, vars map[string]string, _ func(string) (string, bool)) error {
				decrypted, err := v.decryptEnv(file)
				maps.Copy(vars, decrypted)
				return err
			})
		}
	}
}

// decrypt reads the ageFile of a file with the stack's key.
func (v *storedValues) decrypt(file string, limit int) ([]byte, error) {
	key, err := age.ParseX25519Identity(v.AgeKey)
	if err != nil {
		return nil, err
	}
	file = v.ageFile(file)
	data, err := read(file, 2*limit)
	if err != nil {
		return nil, err
	}
	var r io.Reader = bytes.NewReader(data)
	if text := bytes.TrimLeft(data, "\ufeff \r\n"); bytes.HasPrefix(text, []byte(armor.Header)) {
		r = armor.NewReader(bytes.NewReader(text))
	}
	if r, err = age.Decrypt(r, key); err != nil { // its text would show a file that is not encrypted
		return nil, errs.Invalidf("%s is not encrypted for this stack: use 'age -a -r %s'", file, key.Recipient())
	}
	return limited(file, r, limit)
}

// addToService gives the stack's variables to a service whose env_file is the project's .env, which may then be missing.
func (v *storedValues) addToService(s *types.ServiceConfig, dir string) {
	isDotEnv := func(f types.EnvFile) bool {
		return f.Path == filepath.Join(dir, dotenv.DotEnv) || v.pasted && filepath.Clean(f.Path) == dotenv.DotEnv
	}
	at := slices.IndexFunc(s.EnvFiles, isDotEnv)
	if at < 0 {
		return
	}

	v.ownVariables[s.Name] = slices.Sorted(maps.Keys(s.Environment))
	if len(v.merged) == 0 && bool(s.EnvFiles[at].Required) {
		return
	}

	s.Environment = v.merged.ToMappingWithEquals().OverrideBy(s.Environment)
	if v.pasted || len(existing(dir, []string{dotenv.DotEnv})) == 0 {
		s.EnvFiles = slices.DeleteFunc(s.EnvFiles, isDotEnv)
	}
}

// replaceSecrets replaces the sources of the secrets whose content the swarm's record has.
func (v *storedValues) replaceSecrets(p *Project) {
	for _, key := range slices.Sorted(maps.Keys(v.Secrets)) {
		s, declared := p.project.Secrets[key]
		if !declared {
			p.note("the stack's secret %s is not used: the Compose files have no secret of that name", key)
			continue
		}
		if s.External {
			p.named["secrets."+key] = false
		}
		p.project.Secrets[key] = types.SecretConfig{Name: s.Name, Labels: s.Labels, TemplateDriver: s.TemplateDriver, Content: string(v.Secrets[key])}
	}
}

// noteUnusedVariables adds a note for each variable of the swarm's record that has no effect.
func noteUnusedVariables(p *Project) {
	isSet := func(name string) bool {
		_, set := p.project.Environment[name]
		return set
	}

	for _, s := range p.project.Secrets {
		p.used[s.Environment] = true
	}
	for _, c := range p.project.Configs {
		p.used[c.Environment] = true
	}
	for _, s := range p.project.Services {
		for _, vars := range []types.MappingWithEquals{s.Environment, cmp.Or(s.Build, &types.BuildConfig{}).Args} {
			for name, value := range vars { // a name without a value has got that of the variable by now
				p.used[name] = p.used[name] || value == nil || *value == p.project.Environment[name] && isSet(name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.stored.Variables)) {
		if !p.used[name] && !strings.HasPrefix(name, "COMPOSE_") {
			p.note("the stack's variable %s is not used: to pass it to a service, write %[1]s: ${%[1]s} in its environment", name)
		}
	}
}

// target returns the arguments of `stack set` that choose the values of a stack. A preview has those of all previews.
func (v *storedValues) target(stack string) string {
	if v.Preview != nil {
		return "--previews " + v.Preview.Of
	}

	return stack
}

// advise says how to supply a file that a commit lacks. argument is that of `stack set`. It and file may be empty.
func (v *storedValues) advise(err error, stack, file, argument string) error {
	var ways []string
	if file != "" && errors.Is(err, os.ErrNotExist) {
		ways = append(ways, "commit it encrypted as "+filepath.Base(v.ageFile(file)))
	}
	if argument != "" {
		ways = append(ways, "store it with: skep stack set "+v.target(stack)+" "+argument)
	}
	if !v.cloned || len(ways) == 0 {
		return err
	}
	return fmt.Errorf("%w; %s", err, strings.Join(ways, ", or "))
}
