package dashboard

import "os/exec"

// openBrowser opens a link on the user's desktop.
func openBrowser(link string) {
	_ = exec.Command("rundll32", "url.dll,FileProtocolHandler", link).Start() // if it fails, the user has the printed link
}
