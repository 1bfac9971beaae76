package dashboard

import "os/exec"

// openBrowser opens a link on the user's desktop.
func openBrowser(link string) {
	_ = exec.Command("rundll32", "url.dll,FileProtocolHandler", link).Start() // the link is there to be clicked
}
