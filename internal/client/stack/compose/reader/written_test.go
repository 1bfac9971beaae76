package reader

import (
	"bytes"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/skep-dev/skep/internal/api/compose"
)

func inUTF16(order unicode.Endianness, mark unicode.BOMPolicy, text string) string {
	encoded, _ := unicode.UTF16(order, mark).NewEncoder().String(text)
	return encoded
}

func loadFiles(t *testing.T, named map[string]string) (*Project, error) {
	t.Chdir(files(t, named))
	return Load(t.Context(), "app", compose.Source{Files: []string{"compose.yaml"}})
}

func TestEnvFilesInUTF16AreRead(t *testing.T) {
	for _, order := range []unicode.Endianness{unicode.LittleEndian, unicode.BigEndian} {
		p, err := loadFiles(t, map[string]string{
			"compose.yaml": "services: {a: {image: b, environment: {A: $TOWN}, env_file: [a.env, {path: raw.env, format: raw}]}}",
			".env":         inUTF16(order, unicode.UseBOM, "NAME=Köln\r\nTOWN=${NAME}\r\n"),
			"a.env":        inUTF16(order, unicode.UseBOM, "B=Köln\r\n"),
			"raw.env":      inUTF16(order, unicode.UseBOM, "C=Köln\r\n"),
		})
		if err != nil {
			t.Fatal(err)
		}

		for _, name := range []string{"A", "B", "C"} {
			if got := p.project.Services["a"].Environment.ToMapping()[name]; got != "Köln" {
				t.Errorf("%s is %q", name, got)
			}
		}
		if vars, err := ReadEnv(".env"); err != nil || vars["TOWN"] != "Köln" {
			t.Errorf("ReadEnv: %q, %v", vars, err)
		}
	}
}

func TestAnUnreadableEncodingIsNamed(t *testing.T) {
	const plain = "services: {a: {image: b}}"
	marked := inUTF16(unicode.LittleEndian, unicode.UseBOM, "A=b\r\n")

	for want, named := range map[string]map[string]string{
		".env is in UTF-16":     {"compose.yaml": plain, ".env": inUTF16(unicode.LittleEndian, unicode.IgnoreBOM, "A=b\n")},
		"sub/.env is in UTF-16": {"compose.yaml": "include: [sub/c.yaml]", "sub/c.yaml": plain, "sub/.env": marked},
		"B is not in UTF-8":     {"compose.yaml": plain, ".env": "A=a # K\xf6ln\nB=K\xf6ln\n"},
		"labels is in UTF-16":   {"compose.yaml": "services: {a: {image: b, label_file: labels}}", "labels": marked},
	} {
		if _, err := loadFiles(t, named); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

const unquoted = `x-shared: &shared
  MERGED: VALUE
x-one: &one VALUE
services:
  labels:
    image: b
    build: {context: ., args: {ü: ö, PLAIN: VALUE}}
    environment:
      <<: *shared
      PLAIN: VALUE # a comment
      ALIAS: *one
      SWITCH: True
      UNSET:
    labels: {plain: VALUE}
    deploy: {labels: {plain: VALUE}, replicas: 0x2}
`

func TestUnquotedValuesArriveAsWritten(t *testing.T) {
	for _, value := range []string{"2024-06-20", "2024-06-20T10:00:00Z", "01234", "1.10", "1e3", "0x1F", "1_000", "+49301234", "123456789012345678901234", "8080"} {
		text := strings.ReplaceAll(unquoted, "VALUE", value)
		windows := "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")

		for _, text := range []string{text, windows, inUTF16(unicode.LittleEndian, unicode.UseBOM, text)} {
			p, err := loadFiles(t, map[string]string{"compose.yaml": text})
			if err != nil {
				t.Fatal(err)
			}

			s := p.project.Services["labels"]
			env := s.Environment.ToMapping()
			for i, got := range []string{env["PLAIN"], env["MERGED"], env["ALIAS"], *s.Build.Args["PLAIN"], s.Labels["plain"], s.Deploy.Labels["plain"]} {
				if got != value {
					t.Errorf("%s arrives as %q in field %d", value, got, i)
				}
			}
			if env["SWITCH"] != "true" || s.Environment["UNSET"] != nil || *s.Deploy.Replicas != 2 {
				t.Errorf("other values have changed: %v, %d replicas", env, *s.Deploy.Replicas)
			}
		}
	}
}

func TestAnAlteredValueOfAnIncludedFileIsNoted(t *testing.T) {
	p, err := loadFiles(t, map[string]string{"compose.yaml": "include: [c.yaml]", "c.yaml": "services:\n  a: {image: b, environment: {ZIP: 01234}}"})
	if err != nil {
		t.Fatal(err)
	}

	if notes := strings.Join(p.Notes, "\n"); !strings.Contains(notes, "c.yaml: line 2: an unquoted number") {
		t.Errorf("the notes are %q", notes)
	}
}

func FuzzQuoteScalars(f *testing.F) {
	f.Add([]byte(strings.ReplaceAll(unquoted, "VALUE", "1.10")))

	f.Fuzz(func(t *testing.T, text []byte) {
		bare := func(text []byte) []byte { return bytes.ReplaceAll(text, []byte("'"), nil) }
		if got := quoteScalars(text); !bytes.Equal(bare(got), bare(utf8Text(text))) {
			t.Errorf("more than quotes has changed: %q", got)
		}
	})
}
