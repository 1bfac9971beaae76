package traefik

import (
	"maps"
	"testing"
)

const hash = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="

func TestFilesBecomeLabels(t *testing.T) {
	f := files{
		"/users": "# staff\r\nann:" + hash + "\r\n\r\n",
		"/d.yml": `http:
  middlewares:
    Gzip: {compress: {}}
    staff: {basicAuth: {usersFile: /users, users: ["bob:` + hash + `"]}}
    all: {chain: {middlewares: [gzip, other@swarm]}}
    hsts: {headers: {stsSeconds: 3.1536e+7, customResponseHeaders: {Server: ""}}}
`,
		"/d.toml": "\ufeff" + `[http.middlewares.Gzip.compress]
[http.middlewares.staff.basicAuth]
usersFile = "/users"
users = ["bob:` + hash + `"]
[http.middlewares]
all.chain.middlewares = ["gzip", "other@swarm"]
hsts.headers = {stsSeconds = 31536000, customResponseHeaders = {Server = ""}}
`,
	}
	f["/config"] = f["/d.toml"]
	for _, name := range []string{"/d.yml", "/d.toml", "/config"} {
		s, err := ReadDynamic([]string{name}, f.read)
		if err != nil {
			t.Fatal(err)
		}
		same(t, name, s.Labels, map[string]string{
			middlewares + "gzip@file.compress":                             "true",
			middlewares + "staff@file.basicauth.users":                     "ann:" + hash + ",bob:" + hash,
			middlewares + "all@file.chain.middlewares":                     "gzip@file,other@swarm",
			middlewares + "hsts@file.headers.stsseconds":                   "31536000",
			middlewares + "hsts@file.headers.customresponseheaders.server": "",
		})
		same(t, name, s.Notes, []string(nil))
		for label := range maps.Keys(s.Labels) {
			same(t, label, FromFile(label), true)
		}
	}
}

func TestTheRestOfAFileIsNamed(t *testing.T) {
	spec := proxy(usual + "--providers.file.directory=/d")
	spec.TaskTemplate.ContainerSpec.Env = []string{"REALM=staff"}
	s := read(t, spec, files{
		"/d/a.yml": `http:
  middlewares: {m: {basicAuth: {realm: '{{ env "REALM" }}', usersFile: /gone}}}
  serversTransports: {t: {insecureSkipVerify: true}}
tls:
  options: {loose: {sniStrict: true}, staff: {clientAuth: {caFiles: [/ca]}}}
  certificates: [{certFile: /c, keyFile: /k}]
`,
		"/d/sub/b.toml": "[http.middlewares.m.compress]", "/d/notes.txt": "{", "/c": "CERT", "/k": "KEY\n",
	})
	same(t, "labels", s.Labels, map[string]string{middlewares + "m@file.basicauth.realm": "staff", middlewares + "m@file.basicauth.usersfile": "/gone"})
	same(t, "options", s.Settings.TLSOptions, []string{"loose"})
	same(t, "certificates", s.Certificates, []Certificate{{"/c", []byte("CERT\nKEY\n")}})
	for _, want := range []string{"m@file lacks its users", "m@file is defined twice", "staff ask for client", "loose.snistrict", "http.serverstransports.t"} {
		mentions(t, s.Notes, want)
	}
}

func FuzzReadDynamic(f *testing.F) {
	f.Add("http: {middlewares: {a: {chain: {middlewares: [a]}}}, routers: {r: {rule: x, service: api@internal, middlewares: [a]}}}")
	f.Add("[[tls.certificates]]\ncertFile = 'a'\n[tcp.routers.r]\nrule = 1.5")
	f.Fuzz(func(_ *testing.T, data string) { ReadDynamic([]string{"/d"}, files{"/d": data}.read) })
}
