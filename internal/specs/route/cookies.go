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

// LoginCookie is the name of the cookie with a browser's verifier (see Challenge). The cookie with a session for a
// service is named LoginCookie-SERVICEID. Because of the prefix __Host-, browsers let no other host name set either.
const LoginCookie = "__Host-skep-login"

// stickyName returns the default name of a service's sticky cookie. It avoids the names of the dashboard's cookies,
// which the gateway removes.
func stickyName(service string) string {
	name := "skep-" + hostName(service)
	if DashboardCookie(name) {
		name += "-task"
	}
	return name
}
