package route

import "strings"

// DashboardCookie reports whether a cookie has a session of the dashboard, a sign-in in progress or the token of its
// forms. Browsers send the cookies of a host name to all its ports, so the gateway keeps these from services.
func DashboardCookie(name string) bool {
	if port, is := strings.CutPrefix(name, "skep-session-"); is { // of `skep dashboard`
		return strings.Trim(port, "0123456789") == ""
	}
	return name == "skep-session" || name == "skep-sign-in" || name == "skep-token"
}

// LoginCookie is the name of the cookie with a browser's verifier. The cookie with its session of a service has a hyphen
// and the id of the service in addition. With this prefix, browsers let no other host name set them.
const LoginCookie = "__Host-skep-login"

// stickyName returns the default name of a service's sticky cookie.
func stickyName(service string) string {
	name := "skep-" + hostName(service)
	if DashboardCookie(name) {
		name += "-task"
	}
	return name
}
