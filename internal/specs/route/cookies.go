package route

import "strings"

// DashboardCookie reports whether a cookie has a session of the dashboard, a sign-in or the token of its forms.
// Browsers send the cookies of a host name to all its ports, so the gateway keeps these from services.
func DashboardCookie(name string) bool {
	if port, is := strings.CutPrefix(name, "skep-session-"); is { // of `skep dashboard`
		return strings.Trim(port, "0123456789") == ""
	}

	switch name {
	case "__Host-skep-session", "__Host-skep-sign-in", "__Host-skep-token", "__Host-skep-browser":
		return true
	case "skep-token": // of `skep dashboard`
		return true
	case "skep-session", "skep-sign-in": // of managers that are not upgraded yet
		return true
	}

	return false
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
