package proxy

import (
	"testing"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

func TestRoutersFollowChangesOfSharing(t *testing.T) {
	const (
		shop = "com.docker.stack.namespace=shop\nskep.middlewares=private:shop\n"
		key  = "m.key.headers.customrequestheaders.X-Key=bank\n"
	)
	f := start(t, shop+"r.a.rule=Host('a.test')\nr.a.middlewares=key\nm.sso.compress=true", echo)
	f.set(f.service("keys", key), f.service("bank", "r.b.rule=Host('b.test')\nr.b.middlewares=sso", f.task(echo)))
	f.check(f.get("http://a.test/"), 503, "")
	f.check(f.get("http://b.test/"), 503, "")

	f.set(f.service("keys", key+"skep.middlewares=shared"))
	f.check(f.get("http://a.test/"), 200, "/", "Got-X-Key: bank")
	f.set(f.service("zone", shop+"m.key.headers.customrequestheaders.X-Key=shop"))
	f.check(f.get("http://a.test/"), 200, "/", "Got-X-Key: shop")
	f.update(feed.Update{Removed: []string{"zone"}, Services: []feed.Service{f.service("keys", key)}})
	f.check(f.get("http://a.test/"), 503, "")
}
