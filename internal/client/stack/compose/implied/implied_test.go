package implied

import (
	"slices"
	"testing"
)

var ports = map[string]uint32{
	"FROM nginx":                                             0,
	"FROM x\nEXPOSE 9229 3000/tcp 53/udp":                    3000,
	"FROM x\nexpose 53/udp 7000 7001":                        7000,
	"FROM x\nENV A=b PORT=7001\nEXPOSE 80 $PORT":             7001,
	"FROM x\nENV PORT 4321":                                  4321,
	"ARG P=9000\nFROM x\nARG P\nEXPOSE ${P}":                 9000,
	"FROM x AS dev\nEXPOSE 5173\nFROM y":                     0,
	"FROM x AS base\nEXPOSE 4567\nFROM base AS final":        4567,
	"FROM x\nRUN <<END\nEXPOSE 1\nEND\nEXPOSE \\\n 2":        2,
	"FROM x\nCMD [\"uvicorn\", \"--port\", \"8000\", \"a\"]": 8000,
	"FROM x\nCMD gunicorn -b 0.0.0.0:${PORT:-5001} app":      5001,
	"FROM x\nCMD mkdir -p 2024 && node server.js":            0,
	"FROM x\nCMD wait-for -p 5432; rails server -p 3001":     3001,
}

func TestThePortFollowsFromTheLastStage(t *testing.T) {
	for dockerfile, want := range ports {
		if img, err := imageOf([]byte(dockerfile)); err != nil || img.port("") != want {
			t.Errorf("%q: got %d, %v, want %d", dockerfile, img.port(""), err, want)
		}
	}
}

func TestThePortOfAProcfileOutranksExpose(t *testing.T) {
	img := image{ports: []uint32{3000}}
	for command, want := range map[string]uint32{
		"gunicorn --bind=:8000 app": 8000, "PORT=5000 node .": 5000, "puma -p ${PORT:-5001}": 3000, "mkdir -p 2024 && puma": 3000,
	} {
		if got := img.port(command); got != want {
			t.Errorf("%q: got %d, want %d", command, got, want)
		}
	}
}

func FuzzImageOf(f *testing.F) {
	for dockerfile := range ports {
		f.Add([]byte(dockerfile))
	}
	f.Add([]byte("FROM x\nWORKDIR a\nCOPY . .\nCOPY a b /c\nRUN --mount=type=secret,id=A x\nENTRYPOINT []\nWORKDIR"))

	f.Fuzz(func(t *testing.T, dockerfile []byte) {
		if img, err := imageOf(dockerfile); err == nil && (img.port("") > 65535 || slices.Contains(img.secrets, "")) {
			t.Errorf("%+v", img)
		}
	})
}

func FuzzProcessesOf(f *testing.F) {
	f.Add("# a\nweb: a \\\n b:c\nworker:x\\")

	f.Fuzz(func(t *testing.T, procfile string) {
		all, _ := processesOf(procfile)
		for _, p := range all {
			if p.name == "" || len(p.words()) == 0 {
				t.Errorf("%+v", p)
			}
		}
	})
}
