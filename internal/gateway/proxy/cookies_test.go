package proxy

import (
	"net/http"
	"strings"
	"testing"
)

func TestTasksAndRulesDoNotSeeTheCookiesOfTheDashboard(t *testing.T) {
	f := start(t, plainSite+"r.guess.rule=HeaderRegexp('Cookie','secret')\nr.guess.service=noop@internal", echo)
	for _, body := range []string{"", strings.Repeat("x", maxPayload+1)} {
		for sent, want := range map[string]string{
			"skep-session=secret":                            "",
			"a=1; skep-session=secret;b=2":                   "a=1;b=2",
			"skep-session =secret; skep-token=secret; a=1":   "a=1",
			"skep-sign-in=secret; skep-session-8080=secret":  "",
			"skep-web=1;  skep-sessions=2; a=skep-session=3": "skep-web=1;  skep-sessions=2; a=skep-session=3",
		} {
			f.check(f.do("POST", "http://a.test/", strings.NewReader(body), "Cookie: "+sent), 200, "/"+body, "Got-Cookie: "+want)
		}
	}
	a := f.connect().send("GET / HTTP/1.1\r\nHost: a.test\r\nCookie: skep-session=secret\r\ncookie: a=1\r\n\r\n")
	f.check(a, 200, "/", "Got-Cookie: a=1")
}

func TestServicesCannotSetTheCookiesOfTheDashboard(t *testing.T) {
	f := start(t, plainSite+`r.b.rule=Host('b.test')
		r.b.middlewares=m
		m.m.headers.customresponseheaders.Set-Cookie=skep-session=1`, func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Set-Cookie"] = []string{"skep-session=1; Path=/ui/", "a=skep-token", "skep-token =1", "= skep-sign-in=1", "skep-web=1"}
	})
	f.check(f.get("http://a.test/"), 200, "", "Set-Cookie: a=skep-token|skep-web=1")
	f.check(f.get("http://b.test/"), 200, "", "Set-Cookie: ")

	f.set(f.service("session", "skep.http.host=c.test\nskep.http.tls=off\nskep.http.sticky=true", f.task(echo)))
	if got := f.get("http://c.test/").Header.Get("Set-Cookie"); !strings.HasPrefix(got, "skep-session-task=") {
		t.Errorf("the sticky cookie of the service session is %q", got)
	}
}
